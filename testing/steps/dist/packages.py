#!/usr/bin/env python3
"""Installs each package of a release in a clean container, as docs/guides/install.md says, and lets `wardkeep up` serve.

    packages.py DIST

The containers have Python, and no Rust and no network. The arm64 command runs under qemu-aarch64-static. If the image
python:3.11-slim-bookworm cannot be pulled, a replacement is built with debootstrap, which needs root.
"""

import contextlib
import json
import pathlib
import shutil
import sys
import tarfile
import tempfile
import time
import zipfile

from rig import processes
from rig.checks import until

DIST = pathlib.Path(sys.argv[1]).resolve()
CLEAN = "wardkeep-clean-debian"
UP = "up --protocol http --copies 2 --listen 127.0.0.1:8080 -- python3 -m http.server --bind 127.0.0.1 {port}"
GET = "import urllib.request as u; assert b'Directory listing' in u.urlopen('http://127.0.0.1:8080/', timeout=5).read()"
INSTALL = {
    "archive": "tar -xf /dist/wardkeep-*-x86_64-linux.tar.gz && install wardkeep-*-linux/wardkeep /usr/local/bin/",
    "wheel": "python3 -m pip install --break-system-packages --no-index --find-links /dist wardkeep",
    "package": "apt-get install --yes --no-install-recommends /dist/wardkeep_*_amd64.deb",
}


def run(*command, **options):
    return processes.run(command, **options).stdout.strip()


def succeeds(*command):
    return processes.run(command, exits=None).returncode == 0


def one(pattern):
    [file] = DIST.glob(pattern)
    return file


def make_clean_image():
    real = "python:3.11-slim-bookworm"
    if succeeds("docker", "image", "inspect", CLEAN):
        return
    if succeeds("timeout", "20", "docker", "manifest", "inspect", real):
        run("docker", "pull", real)
        run("docker", "tag", real, CLEAN)
        return
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Codename: bookworm", "Component: main").split()
    with tempfile.TemporaryDirectory() as root:
        run("debootstrap", "--variant=minbase", "--include=python3,python3-pip", "bookworm", root, *mirrors[:1])
        run("sh", "-ec", f'chmod 755 "$0"; tar -C "$0" -c . | docker import - {CLEAN}', root)


@contextlib.contextmanager
def container(*options, image=CLEAN):
    """Yields the command that runs something in it."""
    fixed = ["--detach", "--init", "--network", "none", "--workdir", "/srv", "--volume", f"{DIST}:/dist:ro"]
    name = run("docker", "run", *fixed, *options, image, "sleep", "600")
    try:
        assert not succeeds("docker", "exec", name, "sh", "-c", "command -v cargo")
        yield ["docker", "exec", name]
    finally:
        run("docker", "rm", "--force", "--volumes", name)


def serves(inside, wardkeep="wardkeep"):
    run(*inside, "sh", "-c", f"{wardkeep} {UP} >up.log 2>&1 &")
    until(
        lambda: succeeds(*inside, "python3", "-c", GET) and succeeds(*inside, "sh", "-c", f"{wardkeep} status"),
        lambda: run(*inside, "cat", "up.log"),
        pause=0.5,
    )
    return run(*inside, "sh", "-c", f"{wardkeep} --version")


def timed(*command):
    begun = time.monotonic()
    run(*command)
    return f"installed in {time.monotonic() - begun:.1f} s"


def check_contents(arch, debian_arch):
    with tarfile.open(one(f"*-{arch}-linux.tar.gz")) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    wanted = {"man/wardkeep-up.1.gz", "completions/_wardkeep", "schemas/up.schema.json", "THIRD-PARTY-LICENSES.txt"}
    assert wanted <= names, wanted - names
    assert any("THIRD-PARTY" in name for name in zipfile.ZipFile(one(f"*{arch}.whl")).namelist())
    listed = run("dpkg-deb", "--contents", one(f"*_{debian_arch}.deb"))
    assert all(part in listed for part in ["man1/wardkeep.1.gz", "THIRD-PARTY", "wardkeep-supervisor.service"]), listed
    with tarfile.open(one(f"*-{arch}-image.tar.gz")) as image:
        [manifest] = json.load(image.extractfile("manifest.json"))
        assert json.load(image.extractfile(manifest["Config"]))["architecture"] == debian_arch
    return manifest["RepoTags"][0]


def check_image(tag):
    took = timed("docker", "load", "--input", one("*-x86_64-image.tar.gz"))
    # This fails without CA roots.
    run(
        "docker", "run", "--rm", "--network", "none", tag, "proxy", "--member", "127.0.0.1:1", "--member-tls", "--check"
    )
    dockerfile = f"FROM {CLEAN}\nCOPY --from={tag} /wardkeep /usr/local/bin/\n"
    built = run("docker", "build", "--quiet", "-", stdin=dockerfile)
    with container(image=built) as inside:
        print(f"image: {took}; {serves(inside)} serves", flush=True)
    run("docker", "rmi", built)


def main():
    run("sha256sum", "--check", "SHA256SUMS", cwd=DIST)
    make_clean_image()
    if any(DIST.glob("*x86_64*")):
        for name, command in INSTALL.items():
            with container() as inside:
                took = timed(*inside, "sh", "-c", command)
                print(f"{name}: {took}; {serves(inside)} serves", flush=True)
        check_image(check_contents("x86_64", "amd64"))
    else:
        print("the release has nothing for x86-64")
    if any(DIST.glob("*aarch64*")):
        check_contents("aarch64", "arm64")
        with container("--volume", f"{shutil.which('qemu-aarch64-static')}:/qemu:ro") as inside:
            run(*inside, "sh", "-c", "tar -xf /dist/wardkeep-*-aarch64-linux.tar.gz --strip-components 1")
            print(f"arm64 archive, emulated: {serves(inside, '/qemu ./wardkeep')} serves", flush=True)
    else:
        print("the release has nothing for arm64")


main()
