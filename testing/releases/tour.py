"""Operates a small fleet as a user does, and notes exit codes, JSON fields, metrics and routes."""

import json
import re
import signal
import socket
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import deploys
import fleet
import web
from lab import Lab
from rig.fleet import PATIENCE, wait_for

TOPICS = ("exits", "json", "metrics", "routes")

# Fields whose values are words that scripts compare with.
WORDS = {"action", "code", "kind", "priority", "restart", "state", "strategy", "stream", "verdict"}

# Values that are no promise, or that only a busy machine causes.
BY_CHANCE = {"", "node_verdict", "unreachable", "runtime_stalled"}

# For releases that have jobs. Every call has this header, so every call has a tenant.
SUPERVISOR = """
tenant_header = "content-type"

[[service]]
name = "worker"
concurrency = 2

[[notify]]
command = ["sh", "-c", "cat >>notified"]
after = "100ms"
pause = "100ms"
"""

# Gives its node a shortage. Otherwise only a busy machine would show the fields of one.
SHORT_OF_FILES = """
[[ward]]
name = "cramped"
command = ["sh", "-c", "ulimit -n 6; exec sleep 3600"]
"""

CALLERS = ("caller-1", "caller-2")

LISTS = ["node ls", "ward ls", "group ls", "error ls", "events", "ward logs n1/steady", "config apply --dry-run"]
DOCUMENTS = ["status", "node show n1", "ward show n1/steady", "ward show n1/crashing", "group show inner", "health"]
DOCUMENTS += ["explain n1", "explain n1/crashing", "explain n1/stalling"]
MISTAKES = ["no-such-command", "status --no-such-flag", "ward restart", "node show nobody", "ward show nobody"]
MISTAKES += ["group show nobody", "error show ffffffff", "explain nobody", "call no.Service/Method"]


def fields(value: Any, path: str = "") -> Iterator[str]:
    """A line for each field, and one for its type unless it is null."""
    yield path
    # A ward that has just been changed may not have been measured yet.
    if path.startswith(".outcomes") and path.endswith(".usage"):
        return
    if isinstance(value, dict):
        yield from (line for key, inner in value.items() for line in fields(inner, f"{path}.{key}"))
    elif isinstance(value, list):
        yield from (line for inner in value for line in fields(inner, f"{path}[]"))
    elif isinstance(value, str) and value not in BY_CHANCE and path.rpartition(".")[2] in WORDS:
        yield f'{path} can be "{value}"'
    if value is not None:
        types = {dict: "an object", list: "an array", str: "a string", bool: "a boolean", int: "an integer"}
        yield f"{path} is {types.get(type(value), 'a number')}"


class Tour:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.seen: dict[str, set[str]] = {topic: set() for topic in TOPICS}
        self.has_jobs, self.has_proxy = lab.has("job"), lab.has("proxy")
        self.has_deploys = lab.has("deploy")
        self.has_requests = lab.has("requests")
        self.http, self.proxy_http, self.proxy_web = lab.reserve_address(), lab.reserve_address(), lab.reserve_address()
        # Values that differ from run to run. Steps name them in braces. Early releases record no request.
        self.names = {"nowhere": lab.reserve_address(), "request": "ffffffff"}

    def note(self, text: str, format: str = "json") -> set[str]:
        """Notes the fields of documents, and returns their schemas."""
        documents = [json.loads(line) for line in (text.splitlines() if format == "jsonl" else [text]) if line]
        schemas = set()
        for document in (it for it in documents if isinstance(it, dict) and "schema" in it):
            schemas.add(document["schema"])
            if document["schema"] == "wardkeep.status/v1":
                # Which events are the latest depends on timing. `events` shows them all.
                document["events"].clear()
            self.seen["json"] |= {f"{document['schema']} {it}" for it in fields(document) if it.startswith(".")}
        return schemas

    def step(self, line: str, situation: str = "", format: str = "json", stdin: str = "") -> None:
        ended = self.lab.attempt(f"-o {format} {line.format_map(self.names)}", stdin)
        label = f"`{line}`{situation and f' {situation}'}"
        self.seen["exits"].add(f"{label} exits with {ended.returncode}")
        errors = "\n".join(it for it in ended.stderr.splitlines() if it.startswith("{"))
        for schema in self.note(ended.stdout, format) | self.note(errors, "jsonl"):
            self.seen["json"].add(f"{label} -o {format} prints {schema}")

    def begin(self) -> None:
        """Brings the fleet into the state at which `look` looks."""
        lab = self.lab
        for line in ("status", "node ls", "health"):
            self.step(line, "without a supervisor")
        lab.write("wrong.toml", "no_such_key = 1")
        self.step("serve node --config wrong.toml --listen {nowhere}")
        lab.write("supervisor.toml", SUPERVISOR * self.has_jobs + deploys.SCHEDULE * self.has_deploys)
        lab.supervise("--config supervisor.toml --data-dir data", self.http)
        self.step("status", "when all is well")
        lab.write("n1.toml", fleet.node_file(lab) + SHORT_OF_FILES)
        lab.write("n2.toml", SHORT_OF_FILES + '[[ward]]\nname = "steady"\ncommand = ["sleep", "3600"]')
        self.names["n1"] = lab.serve("n1", "serve node --name n1 --config n1.toml")
        lab.serve("n2", "serve node --name n2 --config n2.toml")
        fleet.make_history(lab)
        self.names["error"] = lab.wards()["n1/crashing"]["last_error_id"]
        self.names["stall"] = lab.wards()["n1/stalling"]["last_error_id"]
        if self.has_jobs:
            self.names |= fleet.make_jobs(lab)
        if self.has_proxy:
            ports = f"--http-listen {self.proxy_http} --web-listen {self.proxy_web}"
            self.names["proxy"] = lab.serve("proxy", f"proxy --service test.Worker {ports}")
            call = f"""call test.Worker/Read '"x"' --address http://{self.names["proxy"]}"""
            wait_for("a call through the proxy", lambda: lab.attempt(call).returncode == 0)
            self.seen["routes"] |= web.grpc_web(self.proxy_web)
        if self.has_requests:
            self.names["request"] = wait_for("a recorded request", self.newest_request)
        if lab.has("web"):
            self.note(wait_for("a notification", lambda: re.search(".*ward_gave_up.*\n", lab.read("notified")))[0])
        wait_for("shortages", lambda: all(it["shortages"] for it in lab.json("node ls")["nodes"]))
        # Nodes report figures a while after the event. Early releases have no `cpu_cores`.
        wait_for(
            "a second measurement",
            lambda: (lab.wards()["n1/steady"]["usage"] or {"cpu_cores": None}).get("cpu_cores", 0) is not None,
        )
        if self.has_jobs:
            # With the job that hangs, one of these fills the worker, and the other one waits.
            for name in CALLERS:
                lab.launch(name, f"""call test.Worker/Read '"hang"' --address http://{self.names["n1"]} --timeout 1h""")
            wait_for("a call that waits", lambda: (lab.wards()["n1/worker"]["calls"] or {}).get("tenants"))
            wait_for("work in progress", lambda: lab.wards()["n1/worker"]["oldest_work_ms"])
        lab.write("n2.toml", lab.read("n2.toml") + '\ngrace = "1s"')

    def newest_request(self) -> str | None:
        """The ID of the newest request, once the proxy offers its records to the supervisor."""
        ended = self.lab.attempt("requests -o jsonl")
        ids = [json.loads(line)["id"] for line in ended.stdout.splitlines()]
        return ids[-1] if ids else None

    def verdicts(self) -> int:
        """Waits until all nodes are healthy, and counts how often one was not. On a busy machine they can be late."""
        lab = self.lab
        wait_for("healthy nodes", lambda: all(it["verdict"] == "healthy" for it in lab.json("node ls")["nodes"]))
        return sum(event["kind"] == "node_verdict" for event in lab.json("events")["events"])

    def look_undisturbed(self) -> bool:
        before = self.verdicts()
        self.look()
        return self.verdicts() == before

    def look(self) -> None:
        lists, documents = LISTS.copy(), [*DOCUMENTS, "error show {error}"]
        if self.names["stall"]:
            documents += ["error show {stall}"]
        if self.has_jobs:
            lists += ["job ls", "job queues"]
            documents += ["job show {first}", "job show {invalid}", "ward show n1/worker"]
        if self.has_requests:
            lists += ["requests"]
            documents += ["requests {request}", "requests ffffffff"]
        for line in lists:
            self.step(line, format="jsonl")
        for line in lists + documents:
            self.step(line)
        self.seen["metrics"] |= web.metrics("supervisor", self.http)
        self.seen["routes"] |= web.routes("supervisor", self.http, self.names)
        if self.has_proxy:
            self.seen["metrics"] |= web.metrics("proxy", self.proxy_http)
            self.seen["routes"] |= web.routes("proxy", self.proxy_http, self.names)

    def finish(self) -> None:
        lab = self.lab
        for line in MISTAKES:
            self.step(line)
        self.step("health --address http://{nowhere}")
        self.step("health --address http://{n1} --service no.Service")
        self.step("call grpc.health.v1.Health/Check --address http://{n1}")
        with socket.create_server(("127.0.0.1", 0)) as silent:
            self.names["silent"] = f"127.0.0.1:{silent.getsockname()[1]}"
            self.step("node ls --supervisor http://{silent} --timeout 200ms")
        follower = lab.launch("events", "events -f")
        wait_for("events", lambda: lab.read("events.log"))
        follower.send_signal(signal.SIGINT)
        self.seen["exits"].add(f"`events -f` after SIGINT exits with {follower.wait(PATIENCE)}")
        if lab.has("web"):
            lab.launch("web", f"web -o json --port {lab.reserve_address().split(':')[1]}")
            printed = wait_for("the link of `web`", lambda: re.search(r"\{[^}]*\}", lab.read("web.log")))[0]
            self.note(printed)
            self.seen["routes"] |= web.login(json.loads(printed)["link"])
        if self.has_jobs:
            self.change_jobs()
        if self.has_deploys:
            self.deploy()
        self.change_fleet()
        if lab.has("tls"):
            self.certificates()

    def change_jobs(self) -> None:
        for name in CALLERS:
            self.lab.kill(name)
        self.step("""job add test.Worker/Read '"x"'""")
        self.step("""job add test.Worker/Read '"x"' --wait""")
        self.step("""job add test.Worker/Read '"invalid"' --wait""")
        self.step("""job add test.Worker/Read '"x"' --wait --queue limited --timeout 1s""", "while that is paused")
        self.step("job add test.Worker/Read --each -", stdin='"x"\n"y"\n')
        for line in ("show ffffffff", "cancel {hang}", "retry {first}", "limit limited --rate 1/s", "resume limited"):
            self.step(f"job {line}")
        self.step("store import --data-dir copy", stdin=self.lab.run("store export --data-dir data"))
        self.step("store import --data-dir other", "of something else", stdin="nonsense\n")

    def deploy(self) -> None:
        self.step("job schedules")
        deploys.start_first_release(self.lab, datetime.now(UTC))
        deploys.install(self.lab, 2)
        self.step("deploy shop --within 200ms --warm-up 0s -y", "without calls")
        self.step(deploys.DEPLOY)
        self.step("status", "after a deploy")
        self.step("deploy shop --undo -y")
        self.step("deploy nobody -y")
        self.lab.stop("n3")

    def change_fleet(self) -> None:
        changes = ["config apply n2", "ward stop n2/steady", "ward start n2/steady", "ward restart n2/steady"]
        for line in (*changes, "node drain n2", "node undrain n2"):
            self.step(f"{line} -y")
        if self.lab.has("upgrade"):
            self.step("upgrade n2 -y")
            self.step("node show n2", "after an upgrade")
        self.lab.kill("n1")
        wait_for("n1 to be missing", lambda: not self.lab.json("node show n1")["node"]["attending"])
        for line in ("node show n1", "ward restart n1/steady -y", "node restart n2 n1 -y"):
            self.step(line, "while n1 is missing")
        if self.lab.has("node forget"):
            self.step("node forget n1 -y")
        for daemon in ("n2", "supervisor"):
            self.lab.daemons[daemon].terminate()
            self.seen["exits"].add(f"{daemon} after SIGTERM exits with {self.lab.daemons[daemon].wait(PATIENCE)}")

    def certificates(self) -> None:
        self.names["supervisor"] = self.lab.supervisor
        self.step("tls status", "without a certificate")
        self.step("tls init --name {supervisor} --tls-dir authority")
        self.lab.supervise("--tls-dir authority")
        self.lab.run("tls token --role viewer --tls-dir authority --token-file token")
        self.step("join --token-file token --name eve --tls-dir viewer")
        self.step("join --token-file token --name eve --tls-dir late", "with a used token")
        self.step("tls status --tls-dir viewer --supervisor https://{supervisor}")
        self.step("config apply supervisor -y --tls-dir viewer --supervisor https://{supervisor}")
        self.step("tls ls --tls-dir authority", format="jsonl")
        for line in ("ls", "revoke viewer/eve", "revoke nobody", "rotate", "rotate --finish"):
            self.step(f"tls {line} --tls-dir authority")


def take(binary: Path) -> dict[str, set[str]]:
    """Takes the tour, and returns the lines that are true of this binary, by topic."""
    with Lab(binary) as lab:
        tour = Tour(lab)
        tour.begin()
        wait_for("a look at healthy nodes", tour.look_undisturbed)
        tour.finish()
        return tour.seen
