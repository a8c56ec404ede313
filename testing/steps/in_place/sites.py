"""The same programs behind `wardkeep up`, a node of a fleet, `wardkeep proxy` and nginx. Each can be upgraded."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import sys

from load import Caller, Callers
from rig.checks import check, until
from rig.fleet import Fleet
from rig.processes import memory_kib, stop
from rig.sandbox import link_current

WARDS = """
[[ward]]
name = "db"
command = "PYTHON app.py db"
notify = true
pulse_timeout = "5s"

[[ward]]
name = "web"
command = "PYTHON current/app.py http"
serve = { protocol = "http" }
copies = 3

[[ward]]
name = "inner"
command = "PYTHON app.py http"
serve = { protocol = "http" }

[[ward]]
name = "stock"
command = "PYTHON app.py grpc"
serve = { services = ["shop.Stock"] }
safe = ["*/Get"]
copies = 2
""".replace("PYTHON", sys.executable)


class Site(Fleet):
    kinds = ("get", "post", "post", "relay", "session", "grpc_get", "grpc_put")

    def __init__(self, wardkeep):
        super().__init__(os.path.abspath(wardkeep))
        self.installed = self.dir / "wardkeep"
        self.http_address = self.reserve_address()
        self.grpc_address = self.reserve_address()
        # The daemons that run the installed program.
        self.upgradable = []

    def __enter__(self):
        shutil.copy(pathlib.Path(__file__).with_name("app.py"), self.dir)
        self.write("writes", "")
        self.link_release(0)
        self.install()
        try:
            self.start()
            self.wait_until_served()
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, *rest):
        if kind:
            print("\n".join([line for line in self.read("log").splitlines() if " ends" not in line][-30:]))
        return super().__exit__(kind, *rest)

    def link_release(self, number):
        (self.dir / f"release-{number}").mkdir()
        self.write(f"release-{number}/app.py", f"{self.read('app.py')}# {number}\n")
        link_current(self.dir, f"release-{number}")

    def install(self, content=None):
        """Puts a file with these bytes in place of the program, or else the real one."""
        self.installed.unlink(missing_ok=True)
        if content is None:
            self.installed.symlink_to(self.binary)
        else:
            self.installed.write_bytes(content)
            self.installed.chmod(0o755)

    def end(self, process):
        check(stop(process, seconds=60), f"{process.args} has outlasted SIGTERM")

    def wait_until_served(self):
        def is_served():
            load = Callers(self, [])
            with contextlib.closing(Caller(self)) as caller:
                for kind in self.kinds:
                    load.time(caller, kind)
            return not load.failures

        until(is_served, "the first answers", 60)

    def programs(self, part="app.py"):
        return self.pids(part)

    def own_processes(self):
        return self.programs(f"{self.installed} ")

    def usage(self):
        """Open files and private memory in MiB, once the old processes have ended."""

        def has_settled():
            is_small = all(len(os.listdir(f"/proc/{it.pid}/fd")) < 16 for it in self.upgradable)
            return is_small and len(self.own_processes()) == 2 * len(self.upgradable)

        until(has_settled, lambda: f"still running: {self.processes()}", 60)
        return self.usage_of(self.own_processes())

    def usage_of(self, pids):
        files = sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids)
        return files, sum(memory_kib(pid, "RssAnon") for pid in pids) / 1024

    def start_servers(self, protocol):
        addresses = [self.reserve_address() for _ in range(2)]
        for address in addresses:
            self.spawn(sys.executable, "app.py", protocol, WARDKEEP_ADDRESS=address, PORT=address.split(":")[1])
        return addresses


class Supervised(Site):
    def upgrade(self):
        assert "restarted" not in self.printed("upgrade")

    def status(self):
        return json.loads(self.attempt("status -o json").stdout or "{}")

    def wait_until_served(self):
        super().wait_until_served()

        def are_ready():
            return sum(ward["copies"]["ready"] for ward in self.status().get("wards", []) if ward["copies"]) == 6

        until(are_ready, "all copies")

    def assert_whole_output(self):
        for text in self.read("log"), self.printed("logs db -n 1000000"):
            numbers = [int(number) for number in re.findall(r"line (\d+)", text)]
            assert numbers and numbers == list(range(len(numbers))), "lines are lost or doubled"


class Up(Supervised):
    grace = "3s"

    def start(self):
        self.grpc_address = self.http_address
        self.write(
            "wardkeep.toml",
            f"{WARDS}[supervisor]\nlisten = '{self.reserve_address()}'\nhttp_listen = '{self.reserve_address()}'\n"
            f"[proxy]\nlisten = '{self.http_address}'\nservices = ['web', 'shop.Stock']\n"
            f"affinity = 'cookie:sid'\ngrace = '{self.grace}'\n",
        )
        self.start_daemon()

    def start_daemon(self):
        self.upgradable = [self.spawn(self.installed, "up")]


class Node(Supervised):
    """The only node of a fleet. Its supervisor and its proxies are not upgraded."""

    def start(self):
        self.env["WARDKEEP_SUPERVISOR"] = f"http://{self.supervisor}"
        # All daemons write to one log, which the checks search for problems.
        self.spawn(self.binary, "serve", "supervisor", "--listen", self.supervisor, "--http-listen", "off")
        self.write("wardkeep.toml", f"name = 'a'\nlisten = '{self.reserve_address()}'\noutput_dir = 'out'\n{WARDS}")
        self.start_daemon()
        self.spawn(self.binary, "proxy", "--listen", self.grpc_address)
        flags = f"--protocol http --service web --affinity cookie:sid --listen {self.http_address}"
        self.spawn(self.binary, "proxy", *flags.split())

    def start_daemon(self):
        self.upgradable = [self.spawn(self.installed, "serve", "node", "--config", "wardkeep.toml")]


class Proxy(Site):
    def start(self):
        for protocol, keys in [
            ("http", f"listen = '{self.http_address}'\naffinity = 'cookie:sid'"),
            ("grpc", f"listen = '{self.grpc_address}'\nsafe = ['*/Get']"),
        ]:
            members = self.start_servers(protocol)
            self.write(f"{protocol}.toml", f"protocol = '{protocol}'\nmembers = {members}\ngrace = '3s'\n{keys}\n")
            self.upgradable.append(self.spawn(self.installed, "proxy", "--config", f"{protocol}.toml"))

    def upgrade(self, outcome="upgrade: continues with"):
        wanted = self.read("log").count(outcome) + len(self.upgradable)
        for daemon in self.upgradable:
            daemon.send_signal(signal.SIGUSR2)
        until(lambda: self.read("log").count(outcome) == wanted, outcome, 60, 0.05)


class Nginx(Site):
    """It is upgraded as its manual says: USR2, and then QUIT to the old master. It cannot learn sessions."""

    kinds = tuple("get" if kind == "session" else kind for kind in Site.kinds)

    def start(self):
        web, stock = ["".join(f"server {it};" for it in self.start_servers(protocol)) for protocol in ("http", "grpc")]
        self.write(
            "nginx.conf",
            f"""pid nginx.pid; error_log log; worker_processes auto; worker_shutdown_timeout 3s; events {{}}
            http {{
                access_log off; proxy_http_version 1.1; proxy_set_header Connection "";
                upstream web {{ least_conn; {web} keepalive 16; }}
                upstream stock {{ least_conn; {stock} keepalive 16; }}
                server {{ listen {self.http_address}; location / {{ proxy_pass http://web; }} }}
                server {{ listen {self.grpc_address} http2; location / {{ grpc_pass grpc://stock; }} }}
            }}""",
        )
        self.spawn("/usr/sbin/nginx", "-p", self.dir, "-c", "nginx.conf")
        self.callback(lambda: os.kill(self.master(), signal.SIGTERM))

    def master(self):
        with contextlib.suppress(OSError, ValueError):
            return int(self.read("nginx.pid"))

    def upgrade(self):
        old = self.master()
        os.kill(old, signal.SIGUSR2)
        until(lambda: self.master() not in (None, old), "the new master", 60, 0.05)
        os.kill(old, signal.SIGQUIT)
        # It ignores the next USR2 until then.
        until(lambda: not (self.dir / "nginx.pid.oldbin").exists(), "the end of the old master", 60, 0.05)
