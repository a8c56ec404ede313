"""Tests the page in Chromium, against a supervisor and nodes that it starts. Prints how long things took."""

import argparse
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
import time

from playwright.sync_api import expect, sync_playwright

HERE = pathlib.Path(__file__).resolve().parent
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("wardkeep", type=os.path.abspath, help="the program")
parser.add_argument("--pictures", help="save a picture of each screen in this directory")
parser.add_argument("--large", metavar="URL", help="only scroll through this page with 2,000 wards")
parser.add_argument("--quick", action="store_true", help="only one cause, one action, and who may act")
args = parser.parse_args()
expect.set_options(timeout=60_000)
cleanup = contextlib.ExitStack()
home = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory()))


def free_address():
    """The socket stays bound, so the system gives its port to nobody else. A server can still listen there."""
    reservation = cleanup.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return "%s:%d" % reservation.getsockname()


GRPC, HTTP = free_address(), free_address()
ENV = {**os.environ, "WARDKEEP_SUPERVISOR": f"http://{GRPC}", "WARDKEEP_TLS_DIR": "/nonexistent"}


def start(*words, **more):
    process = subprocess.Popen([args.wardkeep, *words], env=ENV, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, **more)
    cleanup.enter_context(process)
    cleanup.callback(process.kill)
    return process


def run(*words):
    return subprocess.run([args.wardkeep, *words], env=ENV, check=True, stdout=subprocess.PIPE, text=True).stdout


def supervisor():
    config = home / "supervisor.toml"
    config.write_text("" if args.pictures else "memory_window = '12s'")
    process = start("serve", "supervisor", "--config", config, "--listen", GRPC, "--http-listen", HTTP, "--data-dir", home / "data")
    while True:
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection(HTTP.split(":")):
            return process
        assert process.poll() is None
        time.sleep(0.005)


def node(config):
    return start("serve", "node", "--config", config, "--listen", "127.0.0.1:0", cwd=config.parent)


def service(name, slower, more=""):
    (home / name).write_text(f"""name = '{name}'
        [[ward]]
        name = 'thumbs'
        command = ['{sys.executable}', '-B', 'worker.py', 'unix:{{socket}}']
        dir = '{HERE}'
        env = {{ SLOWER = '{slower}', OUTAGE = '{home}/outage' }}
        serve = true
        {more}""")
    return node(home / name)


@contextlib.contextmanager
def timed(what):
    begun = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - begun:.2f} s", flush=True)


def shows(page, *texts, within="main"):
    for text in texts:
        expect(page.locator(within)).to_contain_text(text)


def appears(page, text):
    """Like `shows`, but it looks often enough for measuring."""
    page.evaluate("async text => { while (!document.body.textContent.includes(text)) await new Promise(go => setTimeout(go, 10)) }", text)


def look(page, name):
    """Checks that the screen fits narrow and wide windows."""
    for width, height, scheme in [(360, 740, "dark"), (3840, 2160, "dark"), (1200, 500, "light")]:
        page.set_viewport_size({"width": width, "height": height})
        page.emulate_media(color_scheme=scheme)
        assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width}"
        if args.pictures:
            page.screenshot(path=f"{args.pictures}/{name}-{width}.png", full_page=True)


def choose(page, name):
    """Follows a link or presses a button, with the keyboard only."""
    for _ in range(100):
        page.keyboard.press("Tab")
        if page.evaluate("document.activeElement.ariaLabel ?? document.activeElement.textContent") == name:
            with page.expect_navigation():
                return page.keyboard.press("Enter")
    raise AssertionError(f"Tab does not reach {name}")


def search(page, text):
    page.keyboard.type("/" + text)
    with page.expect_navigation():
        page.keyboard.press("Enter")


def failing_calls_are_shown(page):
    shows(page, "4 of 4 copies ready")
    requests = home / "calls"
    requests.write_text('{"text": "sleep 0.02"}\n' * 20_000)
    load = subprocess.Popen([args.wardkeep, "call", "test.Work/Once", "--each", requests, "-j", "12", "--unordered", "--timeout", "5m"], env=ENV, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    cleanup.callback(load.kill)
    shows(page, "Services")
    address = json.loads(run("node", "show", "eu-1", "-o", "json"))["node"]["uri"]
    run("call", "test.Work/Do", '{"text": "break"}', "--address", address)
    shows(page, "eu-1/thumbs", "it is avoided")
    look(page, "broken-copy")
    with timed("from the start of an outage until the page names it"):
        (home / "outage").touch()
        shows(page, "of its calls on 2 of 2 nodes", "db pool is broken")
    if args.pictures:
        shows(page, "fails 100 % of its calls on 2 of 2 nodes")
    look(page, "outage")
    choose(page, "thumbs")
    shows(page, "Once", "eu-2")
    look(page, "service")
    (home / "outage").unlink()
    run("ward", "restart", "eu-1/thumbs", "-y")
    page.go_back()
    shows(page, "nothing is wrong", "thumbs is slow on eu-2")
    load.kill()


def causes_are_on_the_first_screen(page):
    with timed("three faulty wards, from their start until all causes are shown"):
        node(HERE.parents[2] / "supervisor/tests/cli/three_wards/node.toml")
        shows(page, "app-1/api gave up", "KeyError: 'DATABASE_URL'", "waiting for lock /var/lock/report", "app-1/cache grows steadily")
    if args.pictures:
        page.wait_for_timeout(120_000)
        shows(page, "runs, but stalled")
    look(page, "fleet")
    heard = page.locator("main").aria_snapshot()
    assert "quarantined" in heard and "■" not in heard, heard
    plain = browser.new_page(java_script_enabled=False)
    plain.goto(f"http://{HTTP}/")
    shows(plain, "DATABASE_URL")
    shows(plain, "As of", within="header")
    search(page, "worker")
    shows(page, "What it was doing", "out waiting for lock", "stalled", "pulse 3s")
    look(page, "ward")
    search(page, json.loads(run("ward", "show", "api", "-o", "json"))["ward"]["last_error_id"])
    shows(page, "PROGRAM_ENDED", "Traceback")
    look(page, "error")
    choose(page, "Errors")
    look(page, "errors")


def actions_ask_and_land_in_the_history(page):
    for noun, name, steps in [
        ("ward", "app-1/cache", [("Stop", "stopped"), ("Start", "running"), ("Restart", "running")]),
        ("node", "eu-1", [("Drain", "draining"), ("Undrain", "healthy"), ("Restart", "healthy")]),
    ]:
        search(page, name)
        for verb, state in steps:
            title, reason = f"{verb} {noun} {name}", f"{verb} for ticket <OPS-17>"
            choose(page, title)
            shows(page, f"{title}?")
            if verb == "Stop":
                look(page, "question")
            page.get_by_label("Reason").fill(reason)
            choose(page, title)
            shows(page, state, within="h1")
            shows(page, reason)
    look(page, "node")
    job = run("job", "add", "test.Work/Do", '{"text": "missing"}', "-o", "name").strip()
    choose(page, "Jobs")
    shows(page, "1 dead", "no such photo")
    look(page, "jobs")
    choose(page, f"Retry job {job}")
    choose(page, f"Retry job {job}")
    run("ward", "stop", "cache", "-y")
    assert f"job {job} is" in run("events")


def a_call_shows_its_race(page):
    (home / "requests").write_text('{"text": "sleep 0.05"}\n' * 3)
    run("call", "test.Work/Do", "-n", "2", "--each", home / "requests", "-j", "1")
    choose(page, "Calls")
    shows(page, "/test.Work/Do", "eu-1 ●won", "eu-2 ▲stopped", "ms after the winner")
    look(page, "calls")
    choose(page, "Requests")
    choose(page, "Hedged or retried")
    shows(page, "ran twice")
    look(page, "requests")
    choose(page, "test.Work/Do")
    shows(page, "1. first to eu-", "won OK", "matched by time")
    look(page, "request")


def others_can_change_nothing(page, link, root):
    stranger = browser.new_context().request
    assert [stranger.get(url).status for url in (link, root)] == [403, 403]
    page.goto(f"{root}act?action=stop-ward&name=eu-1/thumbs")
    form = {"action": "stop-ward", "name": "eu-1/thumbs", "token": page.locator("[name=token]").input_value()}
    origin = re.match("http://[^/]+", root)[0]
    for who, url, fields, site in [
        (stranger, root, form, origin),
        (page.request, root, form, "http://127.0.0.1:1"),
        (page.request, root, {**form, "token": ""}, origin),
        (page.request, f"http://{HTTP}/", form, f"http://{HTTP}"),
    ]:
        assert who.post(f"{url}act", form=fields, headers={"origin": site}).status == 403
    assert page.request.get(root, headers={"host": "evil.example"}).status == 421
    assert not page.context.cookies(f"http://{HTTP}/"), "other servers of this machine get the cookie"
    assert json.loads(run("ward", "show", "eu-1/thumbs", "-o", "json"))["ward"]["state"] == "running"


def hidden_tabs_leave_connections_for_others():
    context = browser.new_context()
    for _ in range(7):
        tab = context.new_page()
        tab.goto(f"http://{HTTP}/")
        shows(tab, "Live", within="header")
        # A browser without a window hides nothing by itself.
        tab.evaluate("Object.defineProperty(document, 'hidden', {value: true}); document.dispatchEvent(new Event('visibilitychange'))")
    context.close()


def a_lost_supervisor_is_shown(page, daemon):
    direct = browser.new_page()
    direct.goto(f"http://{HTTP}/")
    for how in (signal.SIGSTOP, signal.SIGKILL):
        daemon.send_signal(how)
        for it in (page, direct):
            shows(it, "No connection to the supervisor", within="#lost")
        look(page, "lost")
        daemon.kill()
        daemon.wait()
        with timed("from the start of a supervisor until an open page is live again"):
            daemon = supervisor()
            appears(direct, "Live, ")
        expect(page.locator("#lost")).to_be_empty()


def small_fleet(page):
    with timed("from the start of a supervisor to its first screen"):
        daemon = supervisor()
        page.goto(f"http://{HTTP}/")
        appears(page, "no node is connected yet")
    link = start("web").stdout.readline().strip()
    page.goto(link)
    root = page.url
    nodes = [service("eu-1", 0, "copies = 4\nreplace_failing = false"), service("eu-2", 1)]
    shows(page, "2 nodes, 2 wards: all well")
    failing_calls_are_shown(page)
    causes_are_on_the_first_screen(page)
    a_call_shows_its_race(page)
    actions_ask_and_land_in_the_history(page)
    others_can_change_nothing(page, link, root)
    hidden_tabs_leave_connections_for_others()
    page.goto(root)
    with timed("from a fault until the page shows it"):
        nodes[1].kill()
        appears(page, "node eu-2 is missing")
    a_lost_supervisor_is_shown(page, daemon)


def one_node(page):
    supervisor()
    link = start("web").stdout.readline().strip()
    page.goto(link)
    root = page.url
    service("eu-1", 0, "[[ward]]\nname = 'api'\ncommand = ['sh', '-c', 'echo error: no database >&2; exit 1']")
    shows(page, "eu-1/api", "no database")
    search(page, "eu-1/thumbs")
    shows(page, "running", within="h1")
    others_can_change_nothing(page, link, root)
    page.get_by_label("Reason").fill("ticket <OPS-17>")
    choose(page, "Stop ward eu-1/thumbs")
    shows(page, "stopped", "ticket <OPS-17>")


def large_fleet(page):
    page.goto(args.large)
    shows(page, "2000 wards", within="h1")
    with timed("loading 2,000 wards"):
        page.reload()
    expect(page.locator(".wards tbody tr")).to_have_count(2000)
    frames = sorted(page.evaluate("""async () => {
        const times = [];
        for (; times.length <= 100; scrollBy(0, 150)) times.push(await new Promise(requestAnimationFrame));
        scrollTo(0, document.body.scrollHeight);
        return times.slice(1).map((time, n) => time - times[n]);
    }"""))
    expect(page.locator(".wards tbody tr").last).to_be_in_viewport()
    print(f"scrolling: {frames[len(frames) // 2]:.0f} ms a frame, p99 {frames[len(frames) * 99 // 100]:.0f} ms")


with cleanup, sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
    first, errors = browser.new_page(), []
    first.on("pageerror", lambda error: errors.append(error))
    (large_fleet if args.large else one_node if args.quick else small_fleet)(first)
    assert not errors, errors
    browser.close()
