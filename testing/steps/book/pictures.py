#!/usr/bin/env python3
"""Takes all pictures in docs/pictures again. It needs Pillow, and the packages of the tests of the web UI.

pictures.py WARDKEEP
"""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile

from PIL import Image, ImageChops
from playwright.sync_api import expect, sync_playwright
from rig import ROOT

PICTURES = ROOT / "docs/pictures"
WARDKEEP = os.path.abspath(sys.argv[1])


def take_graph(file):
    """Breaks the last tier of the shop."""
    command = [sys.executable, "-u", ROOT / "examples/shop/run.py", "--stay", "--wardkeep", WARDKEEP]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as shop:
        try:
            said = ""
            while not (switch := re.search(r"echo fails > (\S+)", said)):
                line = shop.stdout.readline()
                assert line, said
                said += line
            pathlib.Path(switch[1]).write_text("fails")
            web = [WARDKEEP, "web", "--supervisor", re.search(r"WARDKEEP_SUPERVISOR=(\S+)", said)[1]]
            with subprocess.Popen(web, stdout=subprocess.PIPE, text=True) as ui, sync_playwright() as playwright:
                try:
                    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
                    page = browser.new_page(viewport={"width": 1200, "height": 500})
                    page.goto(ui.stdout.readline().strip())
                    expect(page.locator("main")).to_contain_text("stock fails 100 %", timeout=90_000)
                    page.get_by_role("link", name="Graph").first.click()
                    expect(page.locator("main")).to_contain_text("the cause", timeout=60_000)
                    page.screenshot(path=file, full_page=True)
                finally:
                    ui.terminate()
        finally:
            shop.send_signal(signal.SIGINT)


def save(source, target):
    """Cuts off the empty end, and keeps 256 colours."""
    image = Image.open(source).convert("RGB")
    background = Image.new("RGB", image.size, image.getpixel((0, image.height - 1)))
    bottom = ImageChops.difference(image, background).getbbox()[3]
    image.crop((0, 0, image.width, min(image.height, bottom + 20))).quantize().save(target, optimize=True)


with tempfile.TemporaryDirectory() as folder:
    browser_test = ROOT / "testing/interop/python/browser.py"
    subprocess.run([sys.executable, browser_test, WARDKEEP, "--pictures", folder], check=True)
    take_graph(f"{folder}/graph-1200.png")
    for picture in PICTURES.glob("*.png"):
        name = "fleet-360" if picture.stem == "phone" else f"{picture.stem}-1200"
        save(f"{folder}/{name}.png", picture)
