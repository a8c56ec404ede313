#!/usr/bin/env python3
"""Upgrades that go wrong: bad programs and files, a program that dies meanwhile, and kills at each step.

python3 testing/steps/in_place/troubles.py WARDKEEP [NAME...]
"""

import concurrent.futures
import contextlib
import os
import signal
import subprocess
import sys
import time

from load import Callers
from rig.checks import until
from sites import Node, Proxy, Up


def install_script(site, before_start):
    """A program that passes its check, and runs this line before it starts."""
    script = f'#!/bin/bash\n[[ $* == *--check* ]] || {{ {before_start}; }}\nexec -a "$0" {site.binary} "$@"\n'
    site.install(script.encode())


@contextlib.contextmanager
def unnoticed(site):
    """No request fails meanwhile, and the same programs run afterwards."""
    programs = site.programs()
    with Callers(site, site.kinds) as load:
        yield
    assert not load.failures, load.failures[:5]
    assert load.wrong_writes() == 0 and site.programs() == programs


def expect(site, text, code):
    if isinstance(site, Proxy):
        site.upgrade(text)
    else:
        assert text in (said := site.printed("upgrade", code)), said


def bad_programs(site):
    with open(site.binary, "rb") as program, unnoticed(site):
        for content in program.read(1 << 20), b"", b"#!/bin/sh\nexit 0\n", b"#!/bin/sh\nexit 1\n":
            site.install(content)
            expect(site, "nothing was changed", 2)
        site.installed.unlink()
        expect(site, "No such file", 2)

        for line in "exit 0", "kill -SEGV $$", "sleep 8; exit 3":
            install_script(site, line)
            expect(site, "goes on as before", 1)
        site.install()
        site.upgrade()
    site.usage()


def bad_files(site):
    files = {file.name: file.read_text() for file in site.dir.glob("*.toml")}
    with unnoticed(site):
        for name, text in files.items():
            site.write(name, f"colour = 1\n{text}")
        expect(site, ".toml:1", 2)
        for name, text in files.items():
            site.write(name, text)
        site.upgrade()


def file_changes_meanwhile(site):
    install_script(site, "sed -i 's/copies = 3/copies = 4/' wardkeep.toml")
    with unnoticed(site):
        site.upgrade()
    assert "copies 3 -> 4" in site.printed("config apply -y")


def sighup_meanwhile(site):
    """The successor gets it, also from a process that is a successor itself."""
    for copies in 4, 5:
        before = set(site.programs())
        edit = f"sed -i 's/copies = {copies - 1}/copies = {copies}/' wardkeep.toml"
        install_script(site, f"{edit}; kill -HUP {site.upgradable[0].pid}")
        site.upgrade()
        until(lambda before=before: before < set(site.programs()), "one more copy")


def programs_stop_meanwhile(site):
    """A ward that stops is waited for. A copy that leaves gets no second signal, which many take for "at once"."""
    script = f"trap 'echo TERM >>signals; left=30' TERM; {sys.executable} app.py http slow & "
    site.write("slow.sh", script + 'while [ "$left" != 0 ]; do sleep 0.1; left=${left:+$((left - 1))}; done')
    others = site.read("wardkeep.toml")
    ward = "[[ward]]\nname = 'slow'\ncommand = 'sh slow.sh'\nserve = { protocol = 'http' }\ngrace = '1m'\n"
    site.write("wardkeep.toml", f"{others}{ward}copies = 2\n")
    site.run("config apply -y")
    site.await_copies("slow", 2)

    site.write("wardkeep.toml", others + ward)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        for command, left in ("config apply -y", 1), ("ward stop slow -y", 0):
            site.write("signals", "")
            threads.submit(site.attempt, command)
            until(lambda: site.read("signals"), "the stop signal")
            site.upgrade()
            assert left or not site.programs("slow.sh")
            until(lambda left=left: len(site.programs("slow.sh")) == left, "the end of the copy")
            assert site.read("signals") == "TERM\n"


def way_back_fails(site):
    install_script(site, "echo damaged >.wardkeep/data/epoch")
    with unnoticed(site), concurrent.futures.ThreadPoolExecutor() as threads:
        upgrade = threads.submit(expect, site, "goes on as before", 1)
        until(lambda: "until this is mended" in site.read("log"), "the way back to fail")
        (site.dir / ".wardkeep/data/epoch").unlink()
        upgrade.result()
    site.assert_whole_output()


def launched_node(site):
    """It keeps its programs. When it is frozen, the successor waits for it, and must not take `db` for stalled."""
    ward = f"name = 'far'\ncommand = '{sys.executable} app.py http far'\nserve = {{ protocol = 'http' }}"
    site.write("far.toml", f"listen = '{site.reserve_address()}'\n[[ward]]\n{ward}")
    launch = f"[[supervisor.node]]\nname = 'b'\nlaunch = {[str(site.binary), 'serve', 'node', '--config', 'far.toml']}"
    site.write("wardkeep.toml", site.read("wardkeep.toml").replace('"5s"', '"3s"') + launch)
    site.run("config apply -y")
    site.await_copies("far", 1)
    with unnoticed(site):
        site.run("upgrade main")

    db = site.programs("app.py db")
    (node,) = site.programs("far.toml")
    os.kill(node, signal.SIGSTOP)
    site.run("upgrade main")
    with contextlib.suppress(ProcessLookupError):
        os.kill(node, signal.SIGCONT)
    assert site.programs("app.py db") == db


def programs_die_meanwhile(site):
    count = len(site.programs())
    for _ in range(2):
        before = site.programs()
        victims = [site.programs(part)[0] for part in ("app.py db", "current/app.py", "app.py grpc")]
        install_script(site, f"kill -9 {' '.join(map(str, victims))}; sleep 5")
        with Callers(site, ["get", "grpc_get"]) as load:
            site.upgrade()
            until(lambda: len(site.programs()) == count, "the replacements")
            site.wait_until_served()
        assert not load.failures, load.failures
        assert set(before) - set(site.programs()) == set(victims)
        assert "SIGKILL" in site.printed("explain db")


def other_version(site):
    before = site.programs()
    # The second byte of the node's note is its version.
    change = r"s/(\x04node\x12[\x80-\xff]*.\x08)\x01/$1\x63/s"
    file = "/proc/$$/fd/$WARDKEEP_HANDOVER"
    install_script(site, f"perl -0777 -pe '{change}' {file} >changed; cat changed >{file}")
    with Callers(site, ["get"]) as load:
        expect(site, "its programs were restarted: the handover has version 99", 0)
        site.wait_until_served()
    # The only node of a fleet refuses calls while its wards start, as after `node restart`.
    assert not load.failures or isinstance(site, Node), load.failures
    assert len(set(site.programs()) - set(before)) == len(site.programs()) == len(before)


def kills(site):
    """Kills the first, the old or the newest process, at times that cover a whole upgrade."""
    site.upgrade()
    begun = time.monotonic()
    site.upgrade()
    whole = time.monotonic() - begun
    count = len(site.programs())
    for role in "first", "old", "newest":
        survived = 0
        for step in range(12):
            if role == "old":
                site.upgrade()
                site.usage()
            first = site.upgradable[0]
            old = newest(site)
            first.send_signal(signal.SIGUSR2)
            time.sleep(whole * step / 10)
            with contextlib.suppress(ProcessLookupError):
                os.kill({"first": first.pid, "old": old, "newest": newest(site)}[role], signal.SIGKILL)

            time.sleep(whole + 1)
            if first.poll() is None:
                survived += 1
            else:
                until(lambda: not site.programs() and not site.own_processes(), lambda: str(site.processes()), 10)
                site.start_daemon()
            site.wait_until_served()
            assert len(site.programs()) == count
        print(f"  {role}: it went on {survived} times, and left nothing behind {12 - survived} times", flush=True)


def signals_around_the_exec(site):
    """The first process executes itself 250 ms after its last request. No SIGTERM may get lost around then."""
    for milliseconds in [*range(240, 270, 2), 1000]:
        first = site.spawn(site.installed, "proxy", "--config", "http.toml", "--listen", "127.0.0.1:0")
        for text, then in ("proxy up", signal.SIGUSR2), ("finishing the calls", signal.SIGTERM):
            site.write("log", "")
            until(lambda text=text: text in site.read("log"), text, 60, 0.001)
            time.sleep(milliseconds / 1000)
            first.send_signal(then)
        assert first.wait(30) == 0


def disk_stalls(site):
    """A deploy and an upgrade wait for the disk. The node heals meanwhile."""
    library = site.dir / "stalled_disk.so"
    stall = site.dir / "stall"
    source = os.path.join(os.path.dirname(__file__), "stalled_disk.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    install_script(site, f"export LD_PRELOAD={library} STALL_FILE={stall}")
    site.upgrade()

    @contextlib.contextmanager
    def stalled():
        stall.touch()
        try:
            yield
        finally:
            stall.unlink()

    def is_history_stalled():
        status = site.status()
        assert status["events"] or not status["healthy"], status
        return not status["events"]

    site.link_release(1)
    with Callers(site, ["get"]) as load, concurrent.futures.ThreadPoolExecutor() as threads:
        with stalled():
            deploy = threads.submit(site.run, "deploy web -y")
            # Only there does the supervisor share the disk.
            if isinstance(site, Up):
                until(is_history_stalled, "a status without events")
            # Longer than a node may be silent in a deploy.
            concurrent.futures.wait([deploy], 20)
            assert not deploy.done(), deploy.result()
            assert [it["stage"] for it in site.status()["deploys"]] == ["prepare"]
            (db,) = site.programs("app.py db")
            os.kill(db, signal.SIGKILL)
            until(lambda: set(site.programs("app.py db")) - {db}, "a new db")
        deploy.result()

        with stalled():
            site.run("ward restart web -y")
            expect(site, "waiting for the disk", 2)
        site.upgrade()
        site.run("deploy web --undo -y")
    assert not load.failures, load.failures[:5]


def newest(site):
    def started_at(pid):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat") as stat:
            return int(stat.read().rsplit(")")[-1].split()[19])
        return 0

    return max(site.own_processes(), key=started_at)


for trouble, kinds in [
    (bad_programs, [Up, Node, Proxy]),
    (bad_files, [Up, Node, Proxy]),
    (file_changes_meanwhile, [Up, Node]),
    (sighup_meanwhile, [Up, Node]),
    (programs_stop_meanwhile, [Up, Node]),
    (way_back_fails, [Up]),
    (launched_node, [Up]),
    (programs_die_meanwhile, [Up, Node]),
    (disk_stalls, [Up, Node]),
    (other_version, [Up, Node]),
    (signals_around_the_exec, [Proxy]),
    (kills, [Up, Node]),
]:
    for kind in kinds:
        if set(sys.argv[2:]) <= {trouble.__name__, kind.__name__}:
            print(f"{trouble.__name__}, {kind.__name__}", flush=True)
            with kind(sys.argv[1]) as started:
                trouble(started)
            started.await_no_processes(10)
