"""Carries out one step. Returns its result, or None if there was nothing to do."""

import contextlib
import dataclasses
import os
import signal
import threading
import time

from folder import Result
from rig.processes import is_alive

# Long enough for `status` to have to notice: 30 s of harm, and some looks after that.
LONG_SECONDS = 45

COMMANDS = {
    "restart ward": "ward restart {} -y",
    "stop ward": "ward stop {} -y",
    "start ward": "ward start {} -y",
    "apply": "config apply -y",
    "deploy": "deploy web -y",
    "undo": "deploy web --undo -y",
    "upgrade": "upgrade -y",
    "restart node": "node restart main -y",
}
FAULTS = {"kill program", "freeze copy", "break copy", "slow database"}


@dataclasses.dataclass
class Job:
    name: str
    id: str
    is_for_later: bool


class Owner:
    def __init__(self, shop, blog, processes):
        self.shop = shop
        self.blog = blog
        self.processes = processes
        self.say = shop.say
        self.jobs = []
        self.lasting_faults = []

    def carry_out(self, step):
        if step.kind in COMMANDS:
            return self.command(COMMANDS[step.kind].format(step.argument))
        return getattr(self, step.kind.replace(" ", "_"))(step)

    def command(self, line):
        """The owner accepts a pause for lack of memory."""
        result = self.shop.run(line)
        if result.exit == 2 and "add --stop-first" in " ".join(result.text.split()):
            return self.shop.run(f"{line} --stop-first")
        return result

    def add_job(self, step):
        name = f"job-{step.number}"
        is_for_later = step.argument == "later"
        result = self.shop.run(f"""job add shop.Tasks/Write '{{"text": "{name} 2"}}'""" + " --in 1h" * is_for_later)
        if result.exit == 0:
            self.jobs.append(Job(name, result.text.split()[0], is_for_later))
        return result

    # What systemd and logrotate do.

    def start_up(self, _):
        return self.shop.start()

    def stop_up(self, _):
        return self.shop.stop()

    def kill_up(self, _):
        return self.shop.stop(signal.SIGKILL)

    def reboot(self, _):
        with self.shop.unit:
            self.shop.stop()
            if not self.blog:
                return self.shop.start()
            self.blog.stop()
            beside = threading.Thread(target=self.blog.start)
            beside.start()
            result = self.shop.start()
            beside.join()
            return result

    def rotate_log(self, step):
        self.say(f"shop$ for log in logs/*.log; do mv $log $log.{step.number}; done")
        for log in (self.shop.root / "logs").glob("*.log"):
            log.rename(f"{log}.{step.number}")
        with self.shop.unit:
            if self.shop.is_up():
                self.shop.signal(signal.SIGUSR1)
        return Result()

    # Edits.

    def new_release(self, step):
        flaw = f", in which the {step.argument}" if step.argument else ""
        if self.shop.project.layout == "in place":
            self.say(f"shop$ cp -r release-{step.number}/* current    # a new release{flaw}")
        else:
            self.say(f"shop$ ln -sfn releases/{step.number} current    # a new release{flaw}")
        self.shop.install(step.number, step.argument)
        return Result()

    def new_secret(self, step):
        self.say(f"shop$ echo SECRET={step.number} > app.env")
        self.shop.write_secret(step.number)
        return Result()

    def edit(self, what, **changes):
        self.say(f"shop$ edit wardkeep.toml    # {what}")
        self.shop.edit(**changes)
        return Result()

    def edit_copies(self, step):
        return self.edit(f"copies = {step.argument}", copies=step.argument)

    def edit_log(self, step):
        return self.edit(f'access_log = "logs/{step.number}.log"', log=step.number)

    def edit_zone(self, step):
        return self.edit(f'zone = "z{step.number}"', zone=step.number)

    def break_file(self, _):
        return self.edit("add the line [[ward", is_broken=True)

    def mend_file(self, step):
        return self.edit(f'no line [[ward, and zone = "z{step.argument}"', is_broken=False, zone=step.argument)

    # Faults.

    def victim(self, step, ward):
        """The process that a fault hits. It is the same one in each run, as far as that is possible."""
        serving = [it for it in self.processes.alive("shop", ward) if it.is_healthy(time.monotonic(), time.monotonic())]
        if not serving:
            return None
        process = serving[step.number % len(serving)]
        process.harmed = time.monotonic()
        return process

    @contextlib.contextmanager
    def lasting(self):
        span = [time.monotonic(), float("inf")]
        self.lasting_faults.append(span)
        yield
        span[1] = time.monotonic()

    def send(self, process, how):
        self.say(f"$ kill -{how.name[3:]} {process.pid}    # a process of {process.role}")
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, how)

    def kill_program(self, step):
        process = self.victim(step, step.argument)
        if not process:
            return None
        with self.lasting():
            self.send(process, signal.SIGKILL)
        return Result()

    def freeze_copy(self, step):
        process = self.victim(step, "web")
        if not process:
            return None
        with self.lasting():
            self.send(process, signal.SIGSTOP)
            if outlives(process, step.argument):
                self.send(process, signal.SIGCONT)
        return Result()

    def break_copy(self, step):
        process = self.victim(step, "web")
        if not process:
            return None
        with self.switch(f"broken-{process.pid}", "this copy of web fails each request"):
            outlives(process, LONG_SECONDS)
        return Result()

    def slow_database(self, step):
        with self.switch("slow-shop", "each read takes 5 s"):
            time.sleep(LONG_SECONDS)
        return Result()

    @contextlib.contextmanager
    def switch(self, name, effect):
        with self.lasting():
            self.say(f"$ touch ~/{name}    # {effect}")
            (self.shop.home / name).touch()
            yield
            self.say(f"$ rm ~/{name}")
            (self.shop.home / name).unlink(missing_ok=True)

    def wait(self, _):
        self.say(f"$ sleep {LONG_SECONDS}")
        time.sleep(LONG_SECONDS)
        return Result()


def outlives(process, seconds):
    end = time.monotonic() + seconds
    while is_alive(process.pid) and time.monotonic() < end:
        time.sleep(0.1)
    return is_alive(process.pid)
