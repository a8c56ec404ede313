"""The same programs behind `wardkeep up`, a node of a fleet, `wardkeep proxy` and nginx. Each can be upgraded."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile

from helpers import until
from load import Caller, Load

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


class Site(contextlib.ExitStack):
    kinds = ("get", "post", "post", "relay", "session", "grpc_get", "grpc_put")

    def __init__(self, wardkeep):
        super().__init__()
        self.wardkeep = os.path.abspath(wardkeep)
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.installed = self.folder / "wardkeep"
        self.variables = os.environ | {"SITE": str(self.folder), "XDG_STATE_HOME": str(self.folder / "state")}
        self.http_address = self.reserve_address()
        self.grpc_address = self.reserve_address()
        self.daemons = []

    def __enter__(self):
        shutil.copy(pathlib.Path(__file__).with_name("app.py"), self.folder)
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

    def reserve_address(self):
        holder = self.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{holder.getsockname()[1]}"

    def read(self, name):
        return (self.folder / name).read_text()

    def write(self, name, text):
        (self.folder / name).write_text(text)

    def link_release(self, number):
        (self.folder / f"release-{number}").mkdir()
        self.write(f"release-{number}/app.py", f"{self.read('app.py')}# {number}\n")
        (self.folder / "next").symlink_to(f"release-{number}")
        (self.folder / "next").rename(self.folder / "current")

    def install(self, content=None):
        """Puts a file with these bytes in place of the program, or else the real one."""
        self.installed.unlink(missing_ok=True)
        if content is None:
            self.installed.symlink_to(self.wardkeep)
        else:
            self.installed.write_bytes(content)
            self.installed.chmod(0o755)

    def spawn(self, *command, **variables):
        with open(self.folder / "log", "a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            process = subprocess.Popen(command, cwd=self.folder, env=self.variables | variables, **streams)
        self.callback(process.wait, 60)
        self.callback(process.terminate)
        return process

    def run(self, line, code=0):
        command = [self.wardkeep, *line.split()]
        variables = self.variables | {"SITE": ""}
        ended = subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True, check=False)
        assert code in (None, ended.returncode), f"{line}: {ended}"
        return ended.stdout if "-o json" in line else ended.stdout + ended.stderr

    def wait_until_served(self):
        def is_served():
            load = Load(self, [])
            with contextlib.closing(Caller(self)) as caller:
                for kind in self.kinds:
                    load.time(caller, kind)
            return not load.failures

        until(is_served, "the first answers", 60)

    def processes(self):
        """The command line of each process of this site, by PID."""
        found = {}
        for folder in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if f"SITE={self.folder}\0".encode() in (folder / "environ").read_bytes():
                    found[int(folder.name)] = (folder / "cmdline").read_text().replace("\0", " ")
        return found

    def programs(self, part="app.py"):
        return sorted(pid for pid, line in self.processes().items() if part in line)

    def own_processes(self):
        return self.programs(f"{self.installed} ")

    def usage(self):
        """Open files and private memory in MiB, once the old processes have ended."""

        def has_settled():
            is_small = all(len(os.listdir(f"/proc/{it.pid}/fd")) < 16 for it in self.daemons)
            return is_small and len(self.own_processes()) == 2 * len(self.daemons)

        until(has_settled, lambda: f"still running: {self.processes()}", 60)
        return self.usage_of(self.own_processes())

    def usage_of(self, pids):
        folders = [pathlib.Path(f"/proc/{pid}") for pid in pids]
        sizes = [int(re.search(r"RssAnon:\s*(\d+)", (it / "status").read_text())[1]) for it in folders]
        return sum(len(os.listdir(it / "fd")) for it in folders), sum(sizes) / 1024

    def start_servers(self, protocol):
        addresses = [self.reserve_address() for _ in range(2)]
        for address in addresses:
            self.spawn(sys.executable, "app.py", protocol, WARDKEEP_ADDRESS=address, PORT=address.split(":")[1])
        return addresses


class Supervised(Site):
    def upgrade(self):
        assert "restarted" not in self.run("upgrade")

    def status(self):
        return json.loads(self.run("status -o json", None) or "{}")

    def wait_until_served(self):
        super().wait_until_served()

        def are_ready():
            return sum(ward["copies"]["ready"] for ward in self.status().get("wards", []) if ward["copies"]) == 6

        until(are_ready, "all copies")

    def assert_whole_output(self):
        for text in self.read("log"), self.run("logs db -n 1000000"):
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
        self.daemons = [self.spawn(self.installed, "up")]


class Node(Supervised):
    """The only node of a fleet. Its supervisor and its proxies are not upgraded."""

    def start(self):
        supervisor = self.reserve_address()
        self.variables["WARDKEEP_SUPERVISOR"] = f"http://{supervisor}"
        self.spawn(self.wardkeep, "serve", "supervisor", "--listen", supervisor, "--http-listen", "off")
        self.write("wardkeep.toml", f"name = 'a'\nlisten = '{self.reserve_address()}'\noutput_dir = 'out'\n{WARDS}")
        self.start_daemon()
        self.spawn(self.wardkeep, "proxy", "--listen", self.grpc_address)
        flags = f"--protocol http --service web --affinity cookie:sid --listen {self.http_address}"
        self.spawn(self.wardkeep, "proxy", *flags.split())

    def start_daemon(self):
        self.daemons = [self.spawn(self.installed, "serve", "node", "--config", "wardkeep.toml")]


class Proxy(Site):
    def start(self):
        for protocol, keys in [
            ("http", f"listen = '{self.http_address}'\naffinity = 'cookie:sid'"),
            ("grpc", f"listen = '{self.grpc_address}'\nsafe = ['*/Get']"),
        ]:
            members = self.start_servers(protocol)
            self.write(f"{protocol}.toml", f"protocol = '{protocol}'\nmembers = {members}\ngrace = '3s'\n{keys}\n")
            self.daemons.append(self.spawn(self.installed, "proxy", "--config", f"{protocol}.toml"))

    def upgrade(self, outcome="upgrade: continues with"):
        wanted = self.read("log").count(outcome) + len(self.daemons)
        for daemon in self.daemons:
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
        self.spawn("/usr/sbin/nginx", "-p", self.folder, "-c", "nginx.conf")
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
        until(lambda: not (self.folder / "nginx.pid.oldbin").exists(), "the end of the old master", 60, 0.05)
