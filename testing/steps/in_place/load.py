"""Callers that keep their connections, try nothing twice, and note how each request has ended."""

import collections
import contextlib
import http.client
import random
import select
import time
import uuid

import grpc
from rig.load import Load


class Caller:
    def __init__(self, site):
        self.web = http.client.HTTPConnection(site.http_address, timeout=30)
        self.channel = grpc.insecure_channel(site.grpc_address, [("grpc.use_local_subchannel_pool", 1)])
        self.cookies = collections.deque(maxlen=200)
        self.written = []

    def ask(self, verb, path, body=None, **headers):
        # As browsers and urllib3 do, it notices if an idle connection has been closed.
        if self.web.sock and select.select([self.web.sock], [], [], 0)[0]:
            self.web.close()
        self.web.request(verb, path, body, headers)
        reply = self.web.getresponse()
        text = reply.read()
        assert reply.status == 200, f"{reply.status} {text[:200]}"
        return reply

    def get(self, path="/page"):
        self.ask("GET", path)

    def post(self, path="/write"):
        self.ask("POST", path, name := uuid.uuid4().hex)
        self.written.append(name)

    def relay(self):
        self.post("/relay")

    def session(self):
        """Logs in, and goes on over a new connection: with that session, and with an older one."""
        self.cookies.append(self.ask("POST", "/login", "").headers["Set-Cookie"])
        self.web.close()
        self.ask("GET", "/account", Cookie=self.cookies[-1])
        self.ask("GET", "/account", Cookie=random.choice(self.cookies))

    def grpc_get(self):
        self.channel.unary_unary("/shop.Stock/Get")(b"", timeout=30)

    def grpc_put(self):
        name = uuid.uuid4().hex
        self.channel.unary_unary("/shop.Stock/Put")(b"\n\x20" + name.encode(), timeout=30)
        self.written.append(name)

    def close(self):
        self.web.close()
        self.channel.close()


class Callers(Load):
    """One caller for each of these methods of `Caller`, while the context lasts."""

    def __init__(self, site, kinds, pause=0.02):
        super().__init__()
        self.site = site
        self.pause = pause
        self.seconds = []
        self.failures = []
        self.written = []
        for kind in kinds:
            self.add(self.call, kind)

    def call(self, kind):
        with contextlib.closing(Caller(self.site)) as caller:
            while not self.is_over.wait(random.expovariate(1 / self.pause)):
                self.time(caller, kind)
            self.written += caller.written

    def time(self, caller, kind, *args):
        begun = time.monotonic()
        try:
            getattr(caller, kind)(*args)
        except (OSError, AssertionError, http.client.HTTPException, grpc.RpcError) as error:
            self.failures.append((kind, time.strftime("%X"), repr(error)[:400]))
            caller.web.close()
        self.seconds.append(time.monotonic() - begun)

    def wrong_writes(self):
        """Those that have run twice, and those that were confirmed and have not run."""
        runs = collections.Counter(self.site.read("writes").split())
        return sum(count > 1 for count in runs.values()) + sum(name not in runs for name in self.written)
