"""Plays the scenario in a Compose project whose workers have the label `wardkeep.release_with`: containers.py [DEPLOYS]"""

import collections
import pathlib
import re
import sys

from project import Project
from rig.checks import step, until
from scenario import play, variables, write_release

HERE = pathlib.Path(__file__).parent
IMAGE = "whole-shop"


class Shop(Project):
    SOURCE = HERE / "compose"
    entrances = ("127.0.0.1:8000",)

    def prepare(self):
        (self.dir / ".env").write_text(f"IMAGE={IMAGE}\n")
        self.write_variables("shop")
        # Containers may not reach a registry.
        wheels = f"--python-version 3.11 --only-binary :all: -r {HERE / 'requirements.txt'}"
        self.shell(f"{sys.executable} -m pip install --quiet --target packages {wheels}")
        files = "$(realpath /usr/bin/redis-server) $(ldd /usr/bin/redis-server | grep -o '/[^ ]* (' | cut -d ' ' -f 1)"
        command = 'CMD ["/usr/bin/redis-server", "--protected-mode", "no", "--dir", "/data", "--appendonly", "yes"]'
        self.shell(
            f"tar -c --dereference /usr/bin/redis-server {files} | docker import --change '{command}' - shop-redis"
        )
        self.callback(self.shell, f"docker rmi {IMAGE} shop-redis", check=False)
        self.install(1)

    def write_variables(self, user):
        (self.dir / "site.env").write_text(variables("db", "redis", user))

    def log(self):
        return self.compose("logs --tail 30").stdout

    def install(self, release, worker_fails=False):
        write_release(self.dir / "site", release, worker_fails)
        self.shell(f"docker build -t {IMAGE} .")

    def deploy(self, exits=0):
        ended = self.wardkeep("deploy web -y", check=False)
        assert ended.returncode == exits and "Left on" not in ended.stdout, ended.stdout + ended.stderr
        return ended.stdout

    def undo(self):
        self.shell(re.search("docker tag .*", self.wardkeep("deploy web --undo -y").stdout)[0])

    def use_credentials(self, user):
        self.write_variables(user)
        self.compose("up -d")

    def restart(self):
        self.compose("stop worker beat web")
        self.compose("stop")
        self.compose("up -d")

    def expected(self, release):
        return {("web", release): 1, ("worker", release): 2, ("beat", release): 1}

    def running_releases(self):
        found = collections.Counter()
        for service in "web", "worker", "beat":
            for name in self.containers(service):
                # This fails in a container that is being replaced, and Docker says so on stdout.
                asked = self.shell(f"docker exec {name} grep . shop/release", check=False)
                found[service, int(asked.stdout) if asked.returncode == 0 else 0] += 1
        return dict(found)


def main():
    step("from the compose file to serving")
    with Shop("whole") as shop:
        shop.compose("up -d")
        try:
            play(shop, int(sys.argv[1]) if sys.argv[1:] else 10)
        except AssertionError:
            print(shop.log())
            raise
        until(lambda: shop.status()[0] == 0, shop.status, 90, 1)


main()
