#!/usr/bin/env python3
"""Uses real programs through wardkeep, while copies are killed, restarted and deployed. No safe request may fail.

python3 testing/steps/http/programs.py WARDKEEP [django] [fastapi] [node]
"""

import concurrent.futures
import contextlib
import http.client
import os
import shutil
import signal
import sys
import time

from lab import PYTHON, Lab, ask, callers
from playwright.sync_api import sync_playwright
from rig.checks import until
from rig.processes import memory_kib
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

MODELS = """from django.contrib import admin
from django.db import models

class Product(models.Model):
    name = models.CharField(max_length=80)
    photo = models.FileField()
"""
STATIC = "from django.contrib.staticfiles.urls import staticfiles_urlpatterns as static\nurlpatterns += static()\n"


def bad_day(lab, safe_request, use):
    """`use` does what a user does, writes included. It runs between the kills, and all through restart and deploy."""
    with callers(safe_request) as load, concurrent.futures.ThreadPoolExecutor() as pool:
        for _ in range(2):
            use()
            os.killpg(victim := lab.copies()[0], signal.SIGKILL)
            until(lambda victim=victim: len(set(lab.copies()) - {victim}) == 3, "a new copy", 90)
            time.sleep(1)
            lab.wait_for_copies()
        for command in ("ward restart", "deploy"):
            running, uses = pool.submit(lab.run, f"{command} app -y"), 0
            while not running.done():
                use()
                uses += 1
            print(f"  {command}, beside {uses} uses: {running.result().strip()}", flush=True)
    print(f"  safe requests: {dict(load.ends)}", flush=True)
    assert not load.harmed(), lab.run("error ls")


def getter(lab, paths, headers=None):
    def get(dice):
        status, _ = ask(lab.address, "GET", dice.choice(paths).format(dice.randrange(1000)), headers=headers)
        return "ok" if status == 200 else status

    return get


def django(lab):
    lab.execute(PYTHON, "-m", "django", "startproject", "shop", ".")
    lab.execute(PYTHON, "manage.py", "startapp", "goods")
    for file, text in [
        ("goods/models.py", MODELS),
        ("goods/admin.py", "from .models import Product\nadmin.site.register(Product)\n"),
        ("shop/settings.py", "INSTALLED_APPS += ['goods']\nMEDIA_ROOT = 'media'\n"),
        ("shop/urls.py", STATIC),
    ]:
        with open(lab.dir / file, "a") as source:
            source.write(text)
    lab.env["DJANGO_SUPERUSER_PASSWORD"] = "a long password"
    for command in [
        "makemigrations goods",
        "migrate",
        "createsuperuser --noinput --username ann --email a@example.com",
    ]:
        lab.execute(PYTHON, "manage.py", *command.split())
    lab.start(PYTHON, "-m", "gunicorn", "-b", "127.0.0.1:{port}", "shop.wsgi", flags=["--trusted-proxy", "127.0.0.1"])
    lab.put_in_front("nginx")

    playwright = lab.enter_context(sync_playwright())
    page = lab.enter_context(playwright.chromium.launch(executable_path=shutil.which("chromium"))).new_page()
    failed = []
    page.on("response", lambda reply: reply.status >= 500 and failed.append(reply.url))
    page.goto(f"http://{lab.address}/admin/")
    page.fill("#id_username", "ann")
    page.fill("#id_password", "a long password")
    page.click("[type=submit]")
    page.wait_for_selector("#user-tools")

    def add_and_edit():
        name, photo = f"p{time.time_ns()}", os.urandom(3_000_000)
        page.goto(f"http://{lab.address}/admin/goods/product/add/")
        page.fill("#id_name", "draft")
        page.set_input_files("#id_photo", {"name": name, "mimeType": "image/png", "buffer": photo})
        page.click("[name=_continue]")
        page.wait_for_selector("text=was added successfully")
        page.fill("#id_name", name)
        page.click("[name=_save]")
        page.wait_for_selector("text=was changed successfully")
        assert (lab.dir / "media" / name).read_bytes() == photo and not failed, failed
        assert len(list((lab.dir / "media").glob(f"{name}*"))) == 1
        time.sleep(1)

    add_and_edit()
    session = next(cookie["value"] for cookie in page.context.cookies() if cookie["name"] == "sessionid")
    pages = ["/admin/", "/admin/goods/product/", "/admin/goods/product/1/change/", "/static/admin/css/base.css"]
    bad_day(lab, getter(lab, pages, {"Cookie": f"sessionid={session}"}), add_and_edit)


def resident_mib(lab):
    return memory_kib(lab.pid, "VmHWM") >> 10


def fastapi(lab):
    lab.copy("api.py")
    lab.start(PYTHON, "-m", "uvicorn", "--no-access-log", "--port", "{port}", "api:app")
    before = resident_mib(lab)
    assert ask(lab.address, "POST", "/count", (bytes(1 << 20) for _ in range(2048))) == (200, b"2147483648")
    with contextlib.closing(http.client.HTTPConnection(lab.address)) as slow:
        slow.request("GET", "/zeros?mib=1024")
        reply = slow.getresponse()
        time.sleep(3)
        assert sum(len(part) for part in iter(lambda: reply.read(1 << 20), b"")) == 1 << 30
    print(f"  2 GiB up and 1 GiB down: the peak of memory has grown by {resident_mib(lab) - before} MiB", flush=True)
    assert resident_mib(lab) - before < 50
    lab.put_in_front("caddy")

    def chat_and_listen():
        with contextlib.closing(http.client.HTTPConnection(lab.address)) as events:
            events.request("GET", "/events")
            reply = events.getresponse()
            ages = [time.time() - float(line[6:]) for _ in range(6) if (line := reply.readline().strip())]
            assert len(ages) == 3, ages
        with connect(f"ws://{lab.address}/chat", proxy=None) as socket:
            for text in ("hello", "x" * 500_000):
                socket.send(text)
                assert socket.recv(10) == text.upper()
        assert ask(lab.address, "POST", "/count", b"abc") == (200, b"3")

    bad_day(lab, getter(lab, ["/items/{}"]), chat_and_listen)
    with connect(f"ws://{lab.address}/chat", proxy=None) as socket:
        begun = time.monotonic()
        lab.run("ward restart app -y --detach")
        with contextlib.suppress(ConnectionClosed):
            socket.recv(60)
        print(f"  a restart ends a WebSocket after {time.monotonic() - begun:.1f} s, with {socket.close_code}")
        assert time.monotonic() - begun > 5


def node(lab):
    lab.copy("server.js")
    lab.execute("git", "init", "--bare", "--initial-branch=main", "shop.git")
    lab.start("node", "server.js")
    url, git = f"http://{lab.address}/shop.git", ["git", "-c", "user.name=Ann", "-c", "user.email=a@example.com"]

    def clone_and_push():
        shutil.rmtree(lab.dir / "work", ignore_errors=True)
        lab.execute(*git, "clone", "--depth=1", url, "work")
        # git sends more than 1 MiB in chunks.
        (lab.dir / "work/data").write_bytes(os.urandom(2_000_000))
        for command in (["add", "data"], ["commit", "-m", "data"], ["push", "origin", "HEAD:main"]):
            lab.execute(*git, "-C", "work", *command)
        pushed = lab.execute("git", "-C", "shop.git", "rev-parse", "main").stdout
        assert pushed == lab.execute("git", "-C", "work", "rev-parse", "HEAD").stdout
        time.sleep(0.5)

    bad_day(lab, getter(lab, ["/items/{}", "/items/{}", "/shop.git/HEAD"]), clone_and_push)
    # Node closes a connection that has been idle for 5 s, and a little more.
    for pause in (0.01, 0.03, 1, 5, 5.99, 6):
        time.sleep(pause)
        assert ask(lab.address, "POST", "/items", b"x")[0] == 200


for program in (django, fastapi, node):
    if program.__name__ in sys.argv[2:] or not sys.argv[2:]:
        print(program.__name__, flush=True)
        with Lab() as its_lab:
            program(its_lab)
