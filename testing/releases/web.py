"""What the HTTP ports of the daemons offer: metrics and routes."""

import re
from urllib.parse import urlsplit

from rig.fleet import PATIENCE
from rig.web import fetch

# A server does not list its routes. A release records those of these that it has.
ROUTES = ["/", "/metrics", "/errors", "/error?name={error}", "/jobs", "/calls", "/show?name=n1/steady"]
ROUTES += ["/show?name=n1", "/find?name=n1/steady", "/style.css", "/live.js"]
ROUTES += ["/graph", "/requests", "/request?name={request}"]

# Labels whose values are words that queries compare with.
WORDS = {"code", "kind", "malformed", "of", "reason", "state", "to", "verdict"}


def ask(address: str, path: str, headers: dict[str, str] | None = None, body: bytes | None = None) -> tuple[str, str]:
    """Returns the status with the type of the content, and the content."""
    reply = fetch(address, "POST" if body else "GET", path, body, headers, seconds=PATIENCE)
    kind = reply.headers.get("content-type", "").partition(";")[0]
    return f"{reply.status} {kind}".strip(), reply.body.decode(errors="replace")


def metrics(daemon: str, address: str) -> set[str]:
    text = ask(address, "/metrics")[1]
    lines = {f"{name} is a {kind}" for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE)}
    for name, labels in re.findall(r"^(\w+)(\{.*\})? ", text, re.MULTILINE):
        lines.add(f"{name} has samples")
        for label, value in re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels):
            lines.add(f'{name} has {label}="{value}"' if label in WORDS else f"{name} has the label {label}")
    return {f"{daemon}: {line}" for line in lines}


def routes(daemon: str, address: str, names: dict[str, str]) -> set[str]:
    answers = {route: ask(address, route.format_map(names))[0] for route in ROUTES}
    answers["/metrics as OpenMetrics"] = ask(address, "/metrics", {"accept": "application/openmetrics-text"})[0]
    return {f"{daemon}: GET {route} answers {it}" for route, it in answers.items() if not it.startswith("404")}


def grpc_web(address: str) -> set[str]:
    # One frame with the message `StringValue("web")`.
    frame = b"\0\0\0\0\x05\x0a\x03web"
    answer, body = ask(address, "/test.Worker/Read", {"content-type": "application/grpc-web+proto"}, frame)
    return {f"proxy: POST /SERVICE/METHOD answers {answer}"} if "WEB" in body else set()


def login(link: str) -> set[str]:
    url = urlsplit(link)
    return {f"web: GET of its link answers {ask(url.netloc, url.path)[0]}"}
