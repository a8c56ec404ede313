"""Plays a history with an awkward program. The control is that program alone, with the requests that were acknowledged."""

import collections
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
import uuid

from folder import HERE, Folder, replace
from promises import Broken
from rig.checks import until
from rig.processes import all_pids, proc_file, variables_of
from rig.web import ask

PORT = 8080
CONTROL_PORT = 8081
PASSWORD = "correct-horse"
# The address of this machine, and of a neighbour, on a link between two namespaces.
OWN_ADDRESS = "10.9.0.1"
NEIGHBOUR_ADDRESS = "10.9.0.2"
# What these show also goes to notifications, tickets and chats.
REPORTS = ["status -o json", "events -o json", "error ls -o json"]


class AwkwardFolder(Folder):
    PROGRAM = "awkward_program.py"

    def file(self):
        text = f'[proxy]\nlisten = "127.0.0.1:{self.port}"\n\n[[ward]]\nname = "web"\n'
        text += f"command = {json.dumps([sys.executable, 'program.py', *self.project.traits])}\n"
        text += f'dir = "{self.root}/current"\nenv_file = "{self.root}/app.env"\nserve = {{ protocol = "http" }}\n'
        return text + (f"copies = {self.project.copies}\n" if self.project.copies > 1 else "")

    def write_secret(self, number):
        replace(self.root / "app.env", f"DATABASE_URL=postgres://shop:{PASSWORD}-{number}@db/shop\n")


def send(port, line):
    return ask(f"127.0.0.1:{port}", *line.split(), seconds=45).status


def data_in(home):
    return {file.name: collections.Counter(file.read_text().splitlines()) for file in (home / "data").iterdir()}


class AwkwardHistory:
    def __init__(self, wardkeep, home, project, steps):
        self.project = project
        self.steps = steps
        self.begun = time.monotonic()
        self.transcript = []
        self.broken = []
        self.acknowledged = []
        self.shop = AwkwardFolder(home, "shop", project, PORT, wardkeep, self.say)
        # The owner holds it to close the site.
        self.visitor = threading.Lock()
        self.is_over = threading.Event()

    def say(self, line):
        self.transcript.append((time.monotonic(), line))

    def note(self, promise, what, detail):
        if all(it.what != what for it in self.broken):
            self.broken.append(Broken(promise, what, time.monotonic(), detail))

    def play(self):
        self.neighbour = self.add_neighbour()
        self.start_up()
        visiting = threading.Thread(target=self.visit, daemon=True)
        visiting.start()
        for step in self.steps:
            self.say(f"# step {step.number}")
            getattr(self, step.kind.replace(" ", "_"))(step)
            time.sleep(1)
            self.check_ports()
        self.check_reports()

        self.is_over.set()
        visiting.join()
        self.finish_work()
        self.shop.stop()
        self.compare_with_control()

    def visit(self):
        dice = random.Random(1)
        for number in itertools.count():
            token = uuid.UUID(int=dice.getrandbits(128))
            lines = [f"POST /orders/{number}"]
            if "links" in self.project.traits:
                lines += [f"GET /logins/{token}", f"GET /pings/{token}"]
                # With several copies, a GET without a token may be repeated.
                lines += [f"GET /votes/{number}"] * (self.project.copies == 1)
            for line in lines:
                with self.visitor:
                    status = send(PORT, line)
                if status == 200:
                    self.acknowledged.append(line)
                else:
                    self.note("served", f"a {line.rpartition('/')[0]} fails", str(status))
            if self.is_over.wait(0.3):
                return

    # The steps.

    def command(self, line, may_fail=False):
        result = self.shop.run(f"{line} -y")
        if result.exit and not may_fail:
            self.note("said", f"`{line}` exits with {result.exit}", result.text.splitlines()[-1])
        self.check_for_secret(line, result.text)
        return result

    def start_up(self):
        self.shop.start()
        self.await_site()

    def await_site(self):
        until(lambda: send(PORT, "GET /") == 200, "the site")

    def restart_ward(self, _):
        self.command("ward restart web")

    def upgrade(self, _):
        self.command("upgrade")

    def new_secret(self, step):
        self.shop.write_secret(step.number)
        self.command("config apply")

    def deploy(self, step):
        earlier = (self.shop.root / "current").readlink()
        self.say(f"shop$ ln -sfn releases/{step.number} current    # {step.argument or 'a good release'}")
        self.shop.install(step.number, step.argument)
        result = self.command("deploy web", may_fail=bool(step.argument))
        if step.argument and not result.exit:
            self.note("said", "a broken release passes", step.argument)
        if step.argument:
            self.shop.link(earlier)

    def deploy_and_undo(self, step):
        earlier = (self.shop.root / "current").readlink()
        self.deploy(step)
        self.command("deploy web --undo")
        self.shop.link(earlier)

    def stop_ward(self, _):
        with self.visitor:
            self.command("ward stop web")
            self.command("ward start web")
            self.await_site()

    def reboot(self, _):
        with self.visitor:
            self.shop.stop()
            self.start_up()

    def kill_up(self, _):
        with self.visitor:
            self.shop.stop(signal.SIGKILL)
            self.start_up()

    def kill_program(self, _):
        """Alone, it would lose what it has not saved, too."""
        with self.visitor:
            self.finish_work()
            send(PORT, "POST /save")
            pid = min(self.listeners())
            self.say(f"$ kill -KILL {pid}")
            os.kill(pid, signal.SIGKILL)
            until(lambda: pid not in self.listeners(), "its end")
            time.sleep(1)
            self.await_site()

    def finish_work(self):
        time.sleep(1 if {"children", "timer"} & set(self.project.traits) else 0)

    # Its data ends up the same.

    def compare_with_control(self):
        home = self.shop.home / "control"
        home.mkdir()
        env = {"HOME": str(home), "PORT": str(CONTROL_PORT), "DATABASE_URL": "none"}
        command = [sys.executable, HERE / AwkwardFolder.PROGRAM, *self.project.traits]
        with subprocess.Popen(command, env=env, stderr=subprocess.DEVNULL) as alone:
            until(lambda: send(CONTROL_PORT, "GET /") == 200, "the control")
            for line in self.acknowledged:
                assert send(CONTROL_PORT, line) == 200, line
            self.finish_work()
            alone.terminate()

        ours = data_in(self.shop.home)
        for name, expected in data_in(home).items():
            found = ours.get(name, collections.Counter())
            for what, lines in ("lost", expected - found), ("too many", found - expected):
                if lines:
                    self.note("once", f"{name} are {what}", f"{lines.total()} of {expected.total()}")

    # Nobody new can reach it.

    def add_neighbour(self):
        """Returns the words that run a command on another machine."""
        holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep inf"], stdout=subprocess.PIPE)
        holder.stdout.readline()
        enter = ["nsenter", "--net", "--preserve-credentials", "--target", str(holder.pid)]
        subprocess.run(f"ip link add here type veth peer name there netns {holder.pid}".split(), check=True)
        for prefix, device, address in ([], "here", OWN_ADDRESS), (enter, "there", NEIGHBOUR_ADDRESS):
            subprocess.run([*prefix, "ip", "address", "add", f"{address}/24", "dev", device], check=True)
            subprocess.run([*prefix, "ip", "link", "set", device, "up"], check=True)
        return enter

    def listeners(self):
        """The ports of the programs, by the first process of each."""
        ports = {}
        for pid in all_pids():
            if "program.py" in proc_file(pid, "cmdline"):
                port = variables_of(pid).get("PORT")
                ports[port] = min(pid, ports.get(port, sys.maxsize))
        return {pid: port for port, pid in ports.items() if port}

    def check_ports(self):
        for port in self.listeners().values():
            connect = [*self.neighbour, "timeout", "1", "bash", "-c", f"exec 3<>/dev/tcp/{OWN_ADDRESS}/{port}"]
            if subprocess.run(connect, stderr=subprocess.DEVNULL, check=False).returncode == 0:
                self.note("contained", "another machine reaches a copy", f"at port {port}")

    def check_reports(self):
        for line in REPORTS:
            shown = self.shop.run_quietly(line).stdout
            assert shown, f"`{line}` has printed nothing"
            self.check_for_secret(line, shown)

    def check_for_secret(self, line, text):
        if PASSWORD in text:
            self.note("contained", "a password is shown", f"by `{line}`")
