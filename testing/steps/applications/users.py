"""What a user of each program does. A user is a generator: it takes one step at a time, and yields how that has gone."""

import contextlib
import itertools
import logging
import os
import shutil
import time

import grpc
import requests
import socketio
from google.protobuf.wrappers_pb2 import StringValue
from playwright.sync_api import TimeoutError as BrowserTimeout
from playwright.sync_api import sync_playwright

OK, LOGGED_OUT = "ok", "logged out"
PASSWORD = "a long password"

# It reports each session that has ended.
logging.getLogger("engineio.client").disabled = True


def browser(name):
    """The control keeps users apart by their User-Agent, because they all have one address."""
    session = requests.Session()
    session.headers["User-Agent"] = name
    session.trust_env = False
    return session


def outcome(session, verb, url, expected, **more):
    try:
        reply = session.request(verb, url, timeout=40, allow_redirects=False, **more)
    except requests.RequestException as error:
        return type(error).__name__
    if reply.is_redirect:
        return LOGGED_OUT
    return OK if reply.ok and expected in reply.text else f"status {reply.status_code}"


def with_login(address, name):
    with browser(name) as session:
        last = LOGGED_OUT
        for step in itertools.count():
            if last == LOGGED_OUT:
                yield outcome(session, "POST", f"http://{address}/login", "", data={"name": name})
            last = outcome(session, "GET", f"http://{address}/account?seconds={0.4 * (step % 5 == 4)}", name)
            yield last


def without_login(address, name):
    with browser(name) as session:
        while True:
            yield outcome(session, "GET", f"http://{address}/", "hello")
            yield outcome(session, "POST", f"http://{address}/", name, data=name)


def of_gitea(address, name):
    with browser(name) as session:
        session.auth = ("ann", PASSWORD)
        yield outcome(session, "POST", f"http://{address}/api/v1/user/repos", name, json={"name": name})
        for step in itertools.count():
            title = f"issue number {step}"
            issues = f"ann/{name}/issues"
            yield (
                created := outcome(
                    session, "POST", f"http://{address}/api/v1/repos/{issues}", title, json={"title": title}
                )
            )
            if created == OK:
                yield outcome(session, "GET", f"http://{address}/{issues}", title)


def of_chat(address, name):
    with browser(name) as session:
        while True:
            client = socketio.Client(http_session=session, reconnection=False, handle_sigint=False)
            try:
                client.connect(f"http://{address}", transports=["polling"], wait_timeout=10)
                while client.call("say", name, timeout=10) == name:
                    yield OK
            except socketio.exceptions.SocketIOError:
                yield LOGGED_OUT
            finally:
                client.eio.disconnect(abort=True)


def of_dashboard(address, name):
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=shutil.which("chromium")) as chromium,
    ):
        page = chromium.new_page(user_agent=f"Mozilla/5.0 {name}")
        page.goto(f"http://{address}/")
        for step in itertools.count():
            upload = {"name": f"data{step}.csv", "mimeType": "text/csv", "buffer": os.urandom(2_000_000)}
            try:
                page.set_input_files("input[type=file]", upload, timeout=60_000)
                page.wait_for_selector(f"text=got data{step}.csv with 2000000 bytes", timeout=20_000)
            except BrowserTimeout:
                yield LOGGED_OUT
                with contextlib.suppress(BrowserTimeout):
                    page.reload()
            else:
                yield OK
            time.sleep(1)


def of_one_thread(address, name):
    """The first user's calls block a server for longer than a frozen one is left alone."""
    request = StringValue(value="sleep 16" if name.endswith("0") else "")
    with grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
        call = channel.unary_unary("/test.Work/Once", StringValue.SerializeToString, StringValue.FromString)
        while True:
            try:
                call(request, timeout=60, metadata=[("x-user", name)])
            except grpc.RpcError as error:
                yield error.code().name
            else:
                yield OK
