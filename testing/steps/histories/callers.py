"""The visitors of a project, and an owner who keeps an eye on `status`. They only write down what they get."""

import contextlib
import dataclasses
import http.client
import itertools
import json
import random
import select
import threading
import time

import grpc

# Longer than wardkeep needs to give up on a frozen copy, and than a request may wait in its queue.
PATIENT_SECONDS = 45
IMPATIENT_SECONDS = 3
# `status` costs as much CPU as all visitors together.
LOOK_SECONDS = 2


@dataclasses.dataclass
class Request:
    name: str
    # "read", "impatient read", "write", "session", "stream" or "stranger"
    kind: str
    project: str
    began: float
    ended: float = 0
    # "answered", "failed", "no reply", "cut" or "gave up"
    outcome: str = ""
    detail: str = ""
    pid: int = 0
    user: int = 0

    def trace_id(self):
        """It names the request in the access log, with either protocol."""
        return self.name.rjust(32, "0")

    def traceparent(self):
        return f"00-{self.trace_id()}-{'1' * 16}-00"


@dataclasses.dataclass
class Look:
    began: float
    ended: float
    exit: int
    document: dict
    error: str

    def is_checking_undo(self):
        """Whether the watch of a deploy gives some calls to the earlier release, to see if that does better."""
        deploys = self.document.get("deploys", [])
        return any(it["stage"] != "end" and it["text"].startswith("after the rollout") for it in deploys)

    def says(self):
        return " | ".join(self.document.get("problems", []) + self.document.get("notices", [])) or self.error


class HttpCaller:
    """Keeps its connection and its cookies, and sends nothing twice."""

    def __init__(self, port, cookies=None):
        self.connection = http.client.HTTPConnection("127.0.0.1", port)
        self.cookies = cookies

    def send(self, request, text, patience):
        connection = self.connection
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            connection.close()
        connection.timeout = patience
        headers = {"traceparent": request.traceparent()}
        if self.cookies:
            headers["Cookie"] = "; ".join(f"{name}={value}" for name, value in list(self.cookies.items()))

        reply = None
        try:
            path = "/events" if request.kind == "stream" else "/order" if text else "/page"
            connection.request("POST" if text else "GET", path, text, headers)
            reply = connection.getresponse()
            self.receive(request, reply)
        except (OSError, http.client.HTTPException) as error:
            request.outcome = "gave up" if isinstance(error, TimeoutError) else "cut" if reply else "no reply"
            request.detail = type(error).__name__
            connection.close()

    def receive(self, request, reply):
        if request.kind == "stream" and reply.status == 200:
            # The visitor stays for ten seconds, and then leaves.
            while time.monotonic() < request.began + 10 and reply.read1(100):
                pass
            request.detail = "ended" if reply.isclosed() else "left"
            self.close()
        else:
            request.detail = f"{reply.status} {reply.read().decode().strip()[:200]}"
        request.outcome = "answered" if reply.status == 200 else "failed"
        request.pid = int(reply.headers.get("X-Instance", 0))

        # As in a browser, cookies belong to the host, whatever the port.
        if self.cookies is not None:
            for cookie in reply.headers.get_all("Set-Cookie", []):
                name, _, value = cookie.partition(";")[0].partition("=")
                self.cookies[name] = value

    def close(self):
        self.connection.close()


class GrpcCaller:
    def __init__(self, port, service="shop.Web"):
        self.port = port
        self.service = service
        self.channel = None

    def send(self, request, text, patience):
        self.channel = self.channel or grpc.insecure_channel(
            f"127.0.0.1:{self.port}", [("grpc.use_local_subchannel_pool", 1)]
        )
        call = self.channel.unary_unary(f"/{self.service}/{'Write' if text else 'Read'}")
        message = bytes([10, len(text)]) + text.encode() if text else b""
        try:
            call(message, timeout=patience, metadata=[("traceparent", request.traceparent())])
            request.outcome = "answered"
        except grpc.RpcError as error:
            is_reply = any(key.startswith("wardkeep") for key, _ in error.trailing_metadata() or [])
            is_late = error.code() == grpc.StatusCode.DEADLINE_EXCEEDED
            request.outcome = "gave up" if is_late else "failed" if is_reply else "no reply"
            request.detail = f"{error.code().name} {error.details()[:200]}"
            # Otherwise the channel would wait longer and longer before it connects again.
            if request.outcome == "no reply":
                self.close()

    def close(self):
        if self.channel:
            self.channel.close()
        self.channel = None


class Callers:
    def __init__(self, shop, blog):
        self.shop = shop
        self.blog = blog
        self.requests = []
        self.looks = []
        self.numbers = itertools.count(1)
        self.is_over = threading.Event()
        self.threads = []

        project = shop.project
        self.begin(self.read, shop, 0.25)
        self.begin(self.read_impatiently)
        self.begin(self.write)
        self.begin(self.look)
        for user in range(3 * project.sticky):
            self.begin(self.use_session, user + 1)
        if project.streams:
            self.begin(self.stream)
        if project.jobs:
            self.begin(self.call_private_ward)
        if blog:
            self.begin(self.read, blog, 1)

    def begin(self, target, *args):
        thread = threading.Thread(target=target, args=args, daemon=True)
        thread.start()
        self.threads.append(thread)
        return thread

    def end(self):
        self.is_over.set()
        for thread in self.threads:
            thread.join(PATIENT_SECONDS + 15)

    def caller(self, folder):
        return HttpCaller(folder.port) if folder.project.protocol == "http" else GrpcCaller(folder.port)

    def ask(self, caller, folder, kind, work_seconds=None, user=0):
        request = Request(str(next(self.numbers)), kind, folder.name, time.monotonic(), user=user)
        text = None if work_seconds is None else f"{request.name} {work_seconds}"
        caller.send(request, text, IMPATIENT_SECONDS if kind == "impatient read" else PATIENT_SECONDS)
        request.ended = time.monotonic()
        self.requests.append(request)

    def ask_once(self, caller, *args):
        with contextlib.closing(caller):
            self.ask(caller, *args)

    def read(self, folder, pause):
        caller = self.caller(folder)
        while not self.is_over.wait(pause):
            self.ask(caller, folder, "read")

    def read_impatiently(self):
        """Each is a new visitor, who does not wait for the one before."""
        while not self.is_over.wait(0.5):
            self.begin(self.ask_once, self.caller(self.shop), self.shop, "impatient read")

    def write(self):
        dice = random.Random(1)
        caller = self.caller(self.shop)
        while not self.is_over.wait(0.3):
            self.ask(caller, self.shop, "write", dice.choice([0, 0, 0.1, 0.5, 2]))

    def use_session(self, user):
        dice = random.Random(user)
        cookies = {}
        while not self.is_over.wait(dice.uniform(0.5, 1.5)):
            self.ask_once(HttpCaller(self.shop.port, cookies), self.shop, "session", None, user)
            if dice.random() < 0.1:
                # A page that saves several things at once.
                saves = [
                    self.begin(self.ask_once, HttpCaller(self.shop.port, cookies), self.shop, "write", 0.2)
                    for _ in range(4)
                ]
                for save in saves:
                    save.join()
            if self.blog and dice.random() < 0.1:
                self.ask_once(HttpCaller(self.blog.port, cookies), self.blog, "session", None, user)

    def stream(self):
        while not self.is_over.wait(0.5):
            self.ask_once(HttpCaller(self.shop.port), self.shop, "stream")

    def call_private_ward(self):
        caller = GrpcCaller(self.shop.port, "shop.Tasks")
        while not self.is_over.wait(2):
            self.ask(caller, self.shop, "stranger", 0)

    def look(self):
        while not self.is_over.wait(LOOK_SECONDS):
            self.look_now()

    def look_now(self):
        began = time.monotonic()
        ended = self.shop.run_quietly("status -o json")
        error = "" if ended.stdout else json.loads(ended.stderr.splitlines()[-1])["error"]["message"]
        look = Look(began, time.monotonic(), ended.returncode, json.loads(ended.stdout or "{}"), error)
        self.looks.append(look)
        return look
