#!/usr/bin/env python3
"""Measures the peak memory of the browser tab in which the reader hides a note in each cover.

Needs Linux, chromium and, from PyPI, playwright.

    benches/system/stego/reader-memory.py target/release/stegcluster photo.jpg photo.png
"""

import argparse
import pathlib
import re
import shutil
import subprocess
import tempfile

from playwright.sync_api import Browser, sync_playwright

TIMEOUT_MS = 200_000


def embed(browser: Browser, reader: pathlib.Path, cover: pathlib.Path) -> None:
    page = browser.new_page()
    page.goto(f"{reader.as_uri()}#/embed")
    page.set_input_files("#cover", cover)
    page.fill("#message", "meet at noon")
    page.click("#embed")
    page.wait_for_selector("#save-image:visible, #error:visible", timeout=TIMEOUT_MS)
    if page.is_visible("#error"):
        raise SystemExit(f"{cover}: {page.inner_text('#error')}")


def peak_mib(pid: int) -> float:
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"^VmHWM:\s+(\d+)", status, re.M)[0]) / 1024


def tab_peak_mib(browser: Browser) -> float:
    processes = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")["processInfo"]
    return max(peak_mib(process["id"]) for process in processes if process["type"] == "renderer")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("covers", type=pathlib.Path, nargs="+", metavar="COVER")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, sync_playwright() as playwright:
        reader = pathlib.Path(directory, "reader.html")
        subprocess.run([options.binary, "reader", "--out", reader], check=True, capture_output=True)
        print(f"the page: {reader.stat().st_size / 1e6:.2f} MB")
        for cover in options.covers:
            # A process never lowers its peak, so each cover gets a new browser.
            with playwright.chromium.launch(executable_path=shutil.which("chromium")) as browser:
                embed(browser, reader, cover)
                print(f"{cover.name}: {tab_peak_mib(browser):.0f} MiB in Chromium {browser.version}")


if __name__ == "__main__":
    main()
