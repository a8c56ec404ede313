#!/usr/bin/env python3
"""Deploys good and broken releases of quiet sites, and prints the tables behind docs/explanation/deploys.md.

python3 testing/steps/everyday/quiet_sites.py WARDKEEP [good] [broken] [browser] [--rates 0,0.5,10] [--jobs N]
"""

import argparse
import concurrent.futures
import itertools
import os
import shutil
import statistics
import sys

from playwright.sync_api import sync_playwright
from releases import BROKEN, GOOD, VERSIONS, Edit
from sites import SHOP, Site, installed

# Makes a release note each request that it gets, and whether that is shadowed.
SPY = """
def parse_request(self):
    is_valid = BaseHTTPRequestHandler.parse_request(self)
    visit = "POST" if self.command == "POST" else f"{self.path} {self.headers.get('Cookie', '')}".strip()
    with open("tried", "a") as notes:
        print(visit, "Wardkeep-Shadow" in self.headers, file=notes)
    return is_valid
Handler.parse_request = parse_request
ThreadingHTTPServer.request"""

wrong = []


def note(what, deploy, is_right):
    print(f"{what}: exit {deploy.code} after {deploy.seconds:.0f} s", file=sys.stderr, flush=True)
    if not is_right or given.verbose:
        print(deploy.text, file=sys.stderr, flush=True)
    if not is_right:
        wrong.append(what)


def in_lanes(play, lanes):
    with concurrent.futures.ThreadPoolExecutor(given.jobs) as pool:
        return dict(zip(lanes, pool.map(lambda lane: play(*lane), lanes), strict=True))


def good_releases(site):
    """Puts each release into the files, and yields its name. The first is the one to begin with."""
    if site.application == "shop":
        site.install(SHOP)
        yield ""
        for edit in GOOD:
            site.edit(edit, site.source)
            yield edit.what
    for version in VERSIONS.get(site.application, []):
        site.link(installed(site.application, version))
        yield f"{site.application} {version}"


def play_good(application, rate):
    deploys = {}
    with Site(given.wardkeep, application) as site:
        releases = good_releases(site)
        next(releases)
        site.start("accept_changes = ['text']")
        site.visit(rate)
        for name in releases:
            deploy = deploys[name] = site.type("deploy", "app")
            note(
                f"{name}, {rate}/s {site.failed}", deploy, deploy.code == 0 and deploy.answers <= 1 and not site.failed
            )
            site.failed.clear()
    return deploys


def heading(first):
    print(f"\n| {first} | {' | '.join(f'{rate:g}/s' for rate in given.rates)} |\n|---|{'---|' * len(given.rates)}")


def good():
    for package, versions in VERSIONS.items():
        for version in versions:
            installed(package, version)
    lanes = in_lanes(play_good, list(itertools.product(["shop", *VERSIONS], given.rates)))

    def cell(deploy):
        how = (
            ", **stopped**" if deploy.code else ", asks" if deploy.answers else ", text" * ("accepted:" in deploy.text)
        )
        return f"{deploy.seconds:.0f} s{how}"

    heading("good release")
    for application in ["shop", *VERSIONS]:
        for name in lanes[application, given.rates[0]]:
            print(f"| {name} | {' | '.join(cell(lanes[application, rate][name]) for rate in given.rates)} |")
    deploys = [deploy for lane in lanes.values() for deploy in lane.values()]
    shipped = [deploy for deploy in deploys if deploy.code == 0]
    unasked = sum(deploy.answers == 0 for deploy in shipped)
    median = statistics.median(deploy.seconds for deploy in deploys)
    print(f"\n{len(shipped)} of {len(deploys)} shipped, {unasked} without a question. The median is {median:.0f} s.")
    if unasked < 0.9 * len(deploys):
        wrong.append("too many questions")


def play_broken(rate, flags):
    cells = {}
    with Site(given.wardkeep, "shop") as site:
        site.install(SHOP)
        site.start()
        site.visit(rate)
        for edit in BROKEN:
            site.edit(edit, SHOP.replace("ThreadingHTTPServer.request", SPY) if edit.only_for else SHOP)
            deploy = site.type("deploy", "app", "-y", "--watch=0s", *flags.split())
            is_untried = deploy.code == 0 and not was_tried(site, edit, deploy)
            note(f"{edit.what}, {rate}/s {flags}", deploy, deploy.code in (1, 8) or is_untried)
            cells[edit.what] = "not tried" if is_untried else f"{deploy.seconds:.0f} s" if deploy.code else "**passed**"
            if deploy.code == 0:
                assert site.type("deploy", "app", "-y", "--undo").code == 0
    return cells


def was_tried(site, edit, deploy):
    if edit.only_for == "POST":
        return "No write was tried" not in deploy.text
    return not edit.only_for or f"{edit.only_for} True" in (site.dir / "current/tried").read_text().splitlines()


def broken():
    ways = ["", "--accept-changes"]
    lanes = in_lanes(play_broken, list(itertools.product(given.rates, ways)))
    heading("the broken release")
    for edit in BROKEN:
        cells = (", ".join(lanes[rate, flags][edit.what] for flags in ways) for rate in given.rates)
        print(f"| {edit.what} | {' | '.join(cells)} |")
    for flags in ways:
        cells = [cell for rate in given.rates for cell in lanes[rate, flags].values()]
        untried, passed = cells.count("not tried"), cells.count("**passed**")
        print(f"\n{flags or 'no flag'}: {len(cells) - untried - passed} stopped, {untried} not tried, {passed} passed.")


def browser():
    """Chromium loads pages without a cache, through ten deploys with a new script and a new style sheet."""

    def deploy_all(site):
        for number in range(10):
            source = SHOP.replace("black", f"#00{number}")
            site.edit(Edit("", "'ready'", f"'ready' // {number}"), source)
            deploy = site.type("deploy", "app", "-y")
            note(f"new assets {number}", deploy, deploy.code == 0)

    with (
        Site(given.wardkeep, "shop") as site,
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=shutil.which("chromium")) as chromium,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        site.install(SHOP)
        site.start()
        page, replies, views = chromium.new_page(), [], 0
        page.on("response", lambda reply: replies.append((reply.url, reply.status)))
        page.on("requestfailed", lambda request: replies.append((request.url, request.failure)))
        deploys = pool.submit(deploy_all, site)
        while not deploys.done():
            page.goto(f"http://{site.address}/")
            assert page.title() == "ready", replies[-3:]
            page.wait_for_timeout(100)
            views += 1
        deploys.result()
    failed = [reply for reply in replies if reply[1] != 200]
    scripts = {url for url, _ in replies if url.endswith(".js")}
    print(f"\n{views} page views with {len(scripts)} scripts: {len(failed)} of {len(replies)} requests have failed.")
    wrong.extend(failed)
    assert len(scripts) == 11


PARTS = {part.__name__: part for part in (good, broken, browser)}
parser = argparse.ArgumentParser()
parser.add_argument("wardkeep", type=os.path.abspath)
parser.add_argument("parts", nargs="*")
parser.add_argument("--rates", type=lambda text: [float(rate) for rate in text.split(",")], default=[0, 0.5, 10])
parser.add_argument("--jobs", type=int, default=3)
parser.add_argument("--verbose", action="store_true")
given = parser.parse_args()
for name in given.parts or PARTS:
    PARTS[name]()
sys.exit(f"wrong: {wrong}" if wrong else 0)
