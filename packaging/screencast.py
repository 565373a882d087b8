#!/usr/bin/env python3
"""Creates the README's images. docs/failover.gif shows the dashboard while the leader of three real
nodes dies. docs/report.jpg shows the report of `make demo`, in two columns.

    packaging/screencast.py target/release/stegcluster

Needs Node, npm, Chromium, jpegtran and Pillow. `make screencast` provides Pillow.
"""

import os
import pathlib
import subprocess
import sys
import tempfile

from PIL import Image

ROOT = pathlib.Path(__file__).resolve().parent.parent
BROWSER = ROOT / "tests/e2e/browser"
FRAME_MS = 200
COLOURS = 128
COLUMN_HEIGHT = 730

binary = pathlib.Path(sys.argv[1]).resolve()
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
target = ROOT / "docs/failover.gif"
frames[0].save(target, save_all=True, append_images=frames[1:], duration=FRAME_MS, loop=0, optimize=True)
print(f"{target}: {target.stat().st_size} bytes, {len(frames)} frames")

with tempfile.TemporaryDirectory() as directory:
    subprocess.run([ROOT / "packaging/demo.sh", binary, directory], check=True, stdout=subprocess.DEVNULL)
    flags = ["--headless", "--hide-scrollbars", "--disable-background-networking", "--window-size=1000,1600"]
    flags += [f"--user-data-dir={directory}/profile", "--screenshot=page.png"] + ["--no-sandbox"] * (os.geteuid() == 0)
    subprocess.run([os.environ.get("CHROMIUM", "chromium"), *flags, "leak.html"], cwd=directory, check=True)
    page = Image.open(f"{directory}/page.png").convert("RGB")
sheet = Image.new("RGB", (2 * page.width, COLUMN_HEIGHT))
for column, top in enumerate([0, COLUMN_HEIGHT]):
    sheet.paste(page.crop((0, top, page.width, top + COLUMN_HEIGHT)), (column * page.width, 0))
sheet.resize((1600, COLUMN_HEIGHT * 4 // 5), Image.Resampling.LANCZOS).save(ROOT / "docs/report.jpg", quality=85)
