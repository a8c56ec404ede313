"""The folder of a project, and what its owner can do there. Each action is written down as a person would type it."""

import dataclasses
import json
import os
import pathlib
import shlex
import shutil
import signal
import sys
import threading
import time

from rig.checks import until
from rig.ports import is_listening
from rig.processes import run, spawn
from rig.sandbox import link_current

HERE = pathlib.Path(__file__).resolve().parent
# No command of a history takes nearly as long.
COMMAND_SECONDS = 300
WARD_GRACE_SECONDS = 5
WORKER_GRACE_SECONDS = 120
PROXY_GRACE_SECONDS = 6
# With a limit on memory, a copy of the web program takes more than all other processes together.
WEB_MIB = 180


@dataclasses.dataclass
class Result:
    exit: int = 0
    text: str = ""


@dataclasses.dataclass
class Outage:
    """From the signal to `up` until its port is open again."""

    began: float
    is_kill: bool = False
    ended: float = float("inf")


class Folder:
    PROGRAM = "program.py"

    def __init__(self, home, name, project, port, wardkeep, say):
        self.home = home
        self.name = name
        self.project = project
        self.port = port
        self.wardkeep = wardkeep
        self.say = say
        self.root = home / name
        self.cwd = self.root / "current" if project.layout == "file behind link" else self.root
        self.settings = {"copies": project.copies, "log": 0, "zone": 0, "is_broken": False}
        self.daemon = None
        self.outages = [Outage(began=0)]
        # Like systemd, it starts and stops `up` for one caller at a time.
        self.unit = threading.RLock()
        self.editor = threading.RLock()
        self.env = {name: os.environ[name] for name in ("PATH", "WARDKEEP_CI_RUN") if name in os.environ}
        self.env |= {"HOME": str(home), "TMPDIR": str(home)}
        self.env |= {"PWD": str(self.cwd), "WARDKEEP_TLS_DIR": str(self.root / "tls")}

        self.command_of_up = [wardkeep, "up"]
        if project.open_files:
            self.command_of_up[:0] = ["prlimit", f"--nofile={project.open_files}"]
        if project.room:
            self.env["WEB_MIB"] = str(WEB_MIB)
            self.command_of_up[:0] = json.loads(os.environ["ENTER_CGROUP"])

        (self.root / "logs").mkdir(parents=True)
        shutil.copy(HERE / "shop.proto", self.root)
        self.write_secret(0)
        self.install(0, "")
        self.edit()
        if project.tls:
            made = self.run("tls init --name 127.0.0.1")
            assert made.exit == 0, made.text

    def ward(self, name, seconds=0):
        lines = [
            f'\n[[ward]]\nname = "{name}"',
            f"command = {self.command(name, seconds)}",
            f'dir = "{self.root}/current"',
            f'env_file = "{self.root}/app.env"',
            f'env = {{ PROTOCOL = "{self.project.protocol}", CRASH_AFTER = {2 if self.project.follows(name) else 7} }}',
        ]
        return "\n".join(lines) + "\n"

    def command(self, role, seconds):
        return json.dumps([sys.executable, "program.py", self.name, role, str(seconds)])

    def file(self):
        project = self.project
        text = f'zone = "z{self.settings["zone"]}"\n\n[proxy]\nlisten = "127.0.0.1:{self.port}"\n'
        text += f'access_log = "{self.root}/logs/{self.settings["log"]}.log"\n'
        text += f'grace = "{PROXY_GRACE_SECONDS}s"\n'

        proto = f'proto = "{self.root}/shop.proto"'
        serve = 'protocol = "http"' if project.protocol == "http" else f'{proto}, services = ["shop.Web"]'
        # This program may run twice. One that may not is in awkward.py.
        serve += ", stop_first = false"
        if project.workers:
            serve += f", workers = {project.workers}"
        text += self.ward("web") + f"serve = {{ {serve} }}\ncopies = {self.settings['copies']}\n"
        if project.sticky:
            text += "sticky = true\n"
        if project.migration_seconds:
            text += f"release_command = {self.command('migration', project.migration_seconds)}\n"

        if project.task_seconds:
            text += self.ward("worker", project.task_seconds) + f'grace = "{WORKER_GRACE_SECONDS}s"\n'
        if project.following_workers:
            text += f'release_with = "web"\ncopies = {project.following_workers}\n'
        if project.backup_seconds:
            text += self.ward("backup", project.backup_seconds) + 'release_with = "web"\n'
            text += '[[supervisor.schedule]]\nname = "often"\nward = "backup"\ncron = "*/2 * * * * *"\n'
        if project.jobs:
            text += self.ward("tasks") + f'serve = {{ {proto}, services = ["shop.Tasks"] }}\nallow = ["operator/*"]\n'
        if project.setup:
            text += self.ward("setup") + 'restart = "temporary"\n'
        if self.settings["is_broken"]:
            text += "[[ward\n"
        return text

    def edit(self, **changes):
        with self.editor:
            self.settings |= changes
            replace(self.cwd / "wardkeep.toml", self.file())

    def write_secret(self, number):
        with self.editor:
            replace(self.root / "app.env", f"SECRET={number}\n")

    def install(self, number, flaw):
        source = (HERE / self.PROGRAM).read_text()
        source = source.replace("RELEASE = 0", f"RELEASE = {number}", 1).replace('FLAW = ""', f'FLAW = "{flaw}"', 1)
        is_in_place = self.project.layout == "in place"
        folder = self.root / ("current" if is_in_place else f"releases/{number}")
        folder.mkdir(parents=True, exist_ok=True)

        with self.editor:
            replace(folder / "program.py", source)
            if self.project.layout == "file behind link":
                replace(folder / "wardkeep.toml", self.file())
            if not is_in_place:
                self.link(f"releases/{number}")

    def link(self, release):
        link_current(self.root, release)

    def run_quietly(self, line):
        return run([self.wardkeep, *shlex.split(line)], exits=None, seconds=COMMAND_SECONDS, cwd=self.cwd, env=self.env)

    def run(self, line):
        self.say(f"{self.name}$ wardkeep {line}")
        ended = self.run_quietly(line)
        result = Result(ended.returncode, (ended.stdout + ended.stderr).strip())
        if result.exit:
            last = " | ".join(result.text.splitlines()[-3:])
            self.say(f"  # `{line}` exits with {result.exit}: {last[-400:]}")
        else:
            self.say(f"  # `{line}` is done")
        return result

    def is_up(self):
        return self.daemon is not None and self.daemon.poll() is None

    def notice_its_end(self):
        """Notes an outage if `up` has ended by itself."""
        if not self.is_up() and self.outages[-1].ended < time.monotonic():
            self.outages.append(Outage(time.monotonic() - 1, is_kill=True))

    def has_started(self):
        return is_listening(f"127.0.0.1:{self.port}") and self.run_quietly("node ls -o name").stdout

    def start(self):
        with self.unit:
            if self.is_up():
                return None
            self.say(f"{self.name}$ wardkeep up &")
            self.daemon = spawn(self.command_of_up, self.root / "up.log", cwd=self.cwd, env=self.env)

            until(lambda: not self.is_up() or self.has_started(), "`up` to start or end", COMMAND_SECONDS)
            if not self.is_up():
                last = (self.root / "up.log").read_text().strip().splitlines()[-1]
                self.say(f"  # `up` exits with {self.daemon.returncode}: {last}")
                return Result(self.daemon.returncode, last)

            for outage in self.outages:
                outage.ended = min(outage.ended, time.monotonic())
            return Result()

    def stop(self, how=signal.SIGTERM):
        with self.unit:
            if not self.is_up():
                return None
            self.outages.append(Outage(time.monotonic(), is_kill=how == signal.SIGKILL))
            self.signal(how)
            self.daemon.wait(COMMAND_SECONDS)
            self.say("  # `up` has ended")
            return Result(0 if how == signal.SIGKILL else self.daemon.returncode)

    def signal(self, how):
        self.say(f"{self.name}$ kill -{how.name[3:]} $UP")
        self.daemon.send_signal(how)

    def current_log(self):
        """The number of the access log that was last written."""
        written = []
        for log in (self.root / "logs").glob("*.log"):
            stat = log.stat()
            if stat.st_size:
                written.append((stat.st_mtime, int(log.stem)))
        return max(written)[1] if written else None

    def access_lines(self):
        return [json.loads(line) for log in (self.root / "logs").iterdir() for line in log.read_text().splitlines()]


def replace(path, text):
    """Saves a file as an editor does, so that nobody reads half of it."""
    draft = path.with_name(path.name + ".new")
    draft.write_text(text)
    draft.replace(path)
