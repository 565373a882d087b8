#!/usr/bin/env python3
"""Creates the images in docs/, from real output of the binary. Without names, it creates all.

    packaging/scripts/screencast.py target/release/stegcluster [NAME...]

failover   failover.gif: the dashboard's replay of a failover
report     report.jpg: the report of `make demo`, in two columns
overview   overview.jpg: an original, its copies, a leak, and the result of `trace`
mark       mark.jpg: the dashboard's Mark view
trace      trace.jpg: the dashboard's Trace view

Needs Node, npm, Chromium, jpegtran, and the packages in screencast.txt. `make pictures` provides them.
"""

import argparse
import contextlib
import html
import io
import os
import pathlib
import shutil
import socket
import subprocess
import tempfile
import time

from PIL import Image
from playwright.sync_api import sync_playwright

ROOT = pathlib.Path(__file__).resolve().parents[2]
BROWSER = ROOT / "tests/e2e/browser"
PHOTO = ROOT / "assets/dandelions.jpg"
CHROMIUM = os.environ.get("CHROMIUM", "/usr/bin/chromium")
FRAME_MS = 1600
COLOURS = 128
START_TIMEOUT_S = 30
# The leak is this part of a copy (left, top, right, bottom), scaled down and compressed again.
LEAK_BOX = (400, 200, 1500, 900)
LEAK_SIZE = (880, 560)
LEAK_QUALITY = 60

OVERVIEW = """<!doctype html><meta charset="utf-8">
<style>
  body {{ margin: 0; height: 100vh; display: grid; place-content: center; gap: 14px 0; align-items: center;
          grid-template-columns: 240px 44px 240px 44px 240px 44px 500px;
          font: 17px/1.35 "DejaVu Sans", sans-serif; color: #1c2330; background: white }}
  h2 {{ margin: 0; font-size: 19px; white-space: nowrap }}
  figure {{ margin: 0 }}
  figure + figure {{ margin-top: 12px }}
  img {{ display: block; width: 100%; margin-bottom: 3px; border-radius: 6px }}
  .arrow {{ font-size: 34px; text-align: center; color: #66707f }}
  .terminal {{ padding: 18px; border-radius: 8px; font: 16px/1.5 "DejaVu Sans Mono", monospace;
               color: #dfe4ec; background: #1c2330 }}
  .terminal p {{ margin: 0 0 10px; color: #9aa6b8 }}
  .terminal b {{ color: #ffd75e }}
</style>
<h2>1. Your image</h2><i></i><h2>2. A copy for each</h2><i></i><h2>3. A copy leaks</h2><i></i>
<h2>4. Trace it</h2>
<figure><img src="photo.jpg">the original</figure>
<div class="arrow">→</div>
<div>
  <figure><img src="photo.press.jpg">watermarked for <b>press</b></figure>
  <figure><img src="photo.legal.jpg">watermarked for <b>legal</b></figure>
</div>
<div class="arrow">→</div>
<figure><img src="leak.jpg">cropped, scaled, recompressed</figure>
<div class="arrow">→</div>
<div class="terminal"><p>$ stegcluster trace leak.jpg</p>{verdict}</div>
"""


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


class Node:
    """A single node, in a directory that has the example photo as photo.jpg."""

    def __init__(self, binary, directory):
        self.binary = binary
        self.directory = directory
        self.address = free_address()

    def run(self, *args, check=True):
        command = [self.binary, *args, "--servers", self.address]
        return subprocess.run(command, cwd=self.directory, check=check, capture_output=True, text=True)

    def link(self):
        """Returns the link to the dashboard, with the node's token. A single node opens at Mark."""
        (token,) = self.directory.rglob("admin.token")
        return f"http://{self.address}/#token={token.read_text().strip()}"

    def make_leak(self):
        """Marks copies for press and legal, and makes leak.jpg from the first."""
        self.run("mark", "photo.jpg", "--for", "press", "--for", "legal")
        part = Image.open(self.directory / "photo.press.jpg").crop(LEAK_BOX)
        part.resize(LEAK_SIZE, Image.Resampling.LANCZOS).save(self.directory / "leak.jpg", quality=LEAK_QUALITY)


@contextlib.contextmanager
def running_node(binary):
    with tempfile.TemporaryDirectory() as directory:
        node = Node(binary, pathlib.Path(directory))
        shutil.copy(PHOTO, node.directory / "photo.jpg")
        addresses = ["--listen", node.address, "--raft-listen", free_address()]
        command = [binary, "serve", "--init", *addresses, "--data-dir", "data"]
        # The node must not become the cluster that the user's commands remember.
        env = os.environ | {"HOME": directory, "XDG_STATE_HOME": directory}
        with subprocess.Popen(command, cwd=directory, env=env, stderr=subprocess.DEVNULL) as process:
            try:
                deadline = time.monotonic() + START_TIMEOUT_S
                while node.run("status", check=False).returncode != 0:
                    if time.monotonic() > deadline:
                        raise TimeoutError(f"the node at {node.address} did not become healthy")
                    time.sleep(0.1)
                yield node
            finally:
                process.terminate()


@contextlib.contextmanager
def open_page(url, width, height):
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-proxy-server"]).new_page(
            viewport={"width": width, "height": height}, reduced_motion="reduce")
        page.goto(url)
        yield page


def screenshot(page):
    page.evaluate("""async () => {
        document.activeElement.blur();
        scrollTo(0, 0);
        await Promise.allSettled([...document.images].map((image) => image.decode()));
    }""")
    return Image.open(io.BytesIO(page.screenshot())).convert("RGB")


def save(image, name, **options):
    target = ROOT / "docs" / name
    image.save(target, optimize=True, **options)
    print(f"{target}: {target.stat().st_size} bytes")


def failover(binary):
    if not (BROWSER / "node_modules").exists():
        subprocess.run(["npm", "ci", "--ignore-scripts"], cwd=BROWSER, check=True)
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(["node", BROWSER / "screencast.mjs", directory], check=True,
                       env=os.environ | {"STEGCLUSTER": str(binary)})
        frames = [Image.open(path).convert("RGB") for path in sorted(pathlib.Path(directory).iterdir())]

    # Use one palette for all frames, made from the first, the middle and the last. This keeps still
    # areas free of flicker.
    samples = Image.new("RGB", (frames[0].width, frames[0].height * 3))
    for index, frame in enumerate([frames[0], frames[len(frames) // 2], frames[-1]]):
        samples.paste(frame, (0, index * frame.height))
    palette = samples.quantize(COLOURS)
    frames = [frame.quantize(palette=palette, dither=Image.Dither.NONE) for frame in frames]
    save(frames[0], "failover.gif", save_all=True, append_images=frames[1:], duration=FRAME_MS, loop=0)


def report(binary):
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run([ROOT / "packaging/scripts/demo.sh", binary, directory], check=True, stdout=subprocess.DEVNULL)
        with open_page(f"file://{directory}/leak.html", 1000, 2000) as page:
            # The second column begins a little above the second section.
            height = int(page.locator("h2").nth(1).bounding_box()["y"]) - 20
            whole = screenshot(page)
    sheet = Image.new("RGB", (2 * whole.width, height))
    for column, top in enumerate([0, height]):
        sheet.paste(whole.crop((0, top, whole.width, top + height)), (column * whole.width, 0))
    save(sheet.resize((1600, height * 4 // 5), Image.Resampling.LANCZOS), "report.jpg", quality=85)


def overview(binary):
    with running_node(binary) as node:
        node.make_leak()
        verdict = html.escape(node.run("trace", "leak.jpg").stdout.replace(f"{node.directory}/", ""))
        verdict = verdict.replace("the copy made for press", "<b>the copy made for press</b>")
        verdict = verdict.replace("\n", "<br>")
        file = node.directory / "overview.html"
        file.write_text(OVERVIEW.format(verdict=verdict), encoding="utf-8")
        with open_page(file.as_uri(), 1400, 430) as page:
            save(screenshot(page), "overview.jpg", quality=85, subsampling=0)


def mark(binary):
    with running_node(binary) as node, open_page(node.link(), 1280, 860) as page:
        page.set_input_files("#mark-image input", node.directory / "photo.jpg")
        page.fill("#mark-names", "press\nlegal")
        page.click("#mark-form button[type=submit]")
        page.wait_for_selector("#mark-summary")
        save(screenshot(page).crop((0, 0, 1280, 848)), "mark.jpg", quality=78)


def trace(binary):
    with running_node(binary) as node, open_page(node.link(), 1280, 860) as page:
        page.click('nav a[href="#/trace"]')
        node.make_leak()
        page.set_input_files("#trace-image input", node.directory / "leak.jpg")
        page.wait_for_selector(".traced")
        save(screenshot(page).crop((0, 0, 1280, 670)), "trace.jpg", quality=78)


def main():
    makers = {maker.__name__: maker for maker in [failover, report, overview, mark, trace]}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path)
    parser.add_argument("names", nargs="*", metavar="NAME")
    args = parser.parse_args()
    if unknown := set(args.names) - set(makers):
        parser.error(f"unknown images: {', '.join(sorted(unknown))}")
    for name in args.names or makers:
        makers[name](args.binary.resolve())


if __name__ == "__main__":
    main()
