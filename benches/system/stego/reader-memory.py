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
import time

from playwright.sync_api import Browser, CDPSession, sync_playwright

TIMEOUT_S = 200
SAMPLE_INTERVAL_MS = 20


def tab_mib(session: CDPSession) -> float:
    """Returns the peak of the largest renderer. Chromium resets such peaks, so one sample is not enough."""
    peaks_kib = []
    for process in session.send("SystemInfo.getProcessInfo")["processInfo"]:
        if process["type"] == "renderer":
            status = pathlib.Path(f"/proc/{process['id']}/status").read_text()
            peaks_kib += map(int, re.findall(r"^VmHWM:\s+(\d+)", status, re.M))
    return max(peaks_kib) / 1024


def embed_peak_mib(browser: Browser, reader: pathlib.Path, cover: pathlib.Path) -> float:
    session = browser.new_browser_cdp_session()
    page = browser.new_page()
    page.goto(f"{reader.as_uri()}#/embed")
    page.fill("#message", "meet at noon")
    page.set_input_files("#cover", cover)
    page.click("#embed")
    peak_mib = 0.0
    deadline = time.monotonic() + TIMEOUT_S
    while not page.is_visible("#save-image"):
        if page.is_visible("#error") or time.monotonic() > deadline:
            raise SystemExit(f"{cover}: no stego image. {page.inner_text('#error')}")
        peak_mib = max(peak_mib, tab_mib(session))
        page.wait_for_timeout(SAMPLE_INTERVAL_MS)
    return max(peak_mib, tab_mib(session))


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
            with playwright.chromium.launch(executable_path=shutil.which("chromium")) as browser:
                print(f"{cover.name}: {embed_peak_mib(browser, reader, cover):.0f} MiB in Chromium {browser.version}")


if __name__ == "__main__":
    main()
