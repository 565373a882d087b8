"""Controls a headless Chromium through its debugging pipe. CHROMIUM names another binary."""

import base64
import functools
import json
import multiprocessing.util
import os
import pathlib
import subprocess
import tempfile

BINARY = os.environ.get("CHROMIUM", "chromium")
# Chromium reads commands from descriptor 3, and responds on descriptor 4.
START = (
    'exec "$0" --headless --no-sandbox --disable-gpu --hide-scrollbars --disable-background-networking '
    '--host-resolver-rules="MAP * ~NOTFOUND" --remote-debugging-pipe --user-data-dir="$1" '
    "about:blank 3<&0 4>&1 >/dev/null 2>&1"
)


class Browser:
    def __init__(self):
        self.directory = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        self.session, self.count, self.unread = {}, 0, b""
        command = ["sh", "-c", START, BINARY, self.directory.name]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **target)
        self.call("Page.enable")

    def close(self):
        self.process.terminate()
        self.process.wait()
        self.directory.cleanup()

    def call(self, method, until=None, **params):
        """Returns the result of a command, or waits for the event `until`."""
        self.count += 1
        command = {"id": self.count, "method": method, "params": params, **self.session}
        self.process.stdin.write(json.dumps(command).encode() + b"\0")
        while True:
            while b"\0" not in self.unread:
                if not (more := self.process.stdout.read(1 << 20)):
                    raise RuntimeError("Chromium exited")
                self.unread += more
            message, self.unread = self.unread.split(b"\0", 1)
            message = json.loads(message)
            if message.get("method") == until if until else message.get("id") == self.count:
                return message.get("result")

    def show(self, html, width, height, density=1, files=()):
        """Opens a page. In it, FILE0 stands for the URL of the first JPEG in `files`, and so on."""
        self.call("Emulation.setDeviceMetricsOverride",
                  width=width, height=height, deviceScaleFactor=density, mobile=False)
        page = pathlib.Path(self.directory.name, f"{self.count}.html")
        for number, file in enumerate(files):
            path = page.with_suffix(f".{number}.jpg")
            path.write_bytes(file)
            html = html.replace(f"FILE{number}", path.name)
        page.write_text("<!doctype html><body style='margin:0;font:16px/1.5 sans-serif'>" + html)
        self.call("Page.navigate", until="Page.loadEventFired", url=page.as_uri())
        decoded = "Promise.all([...document.images].map(image => image.decode()))"
        if "exceptionDetails" in self.call("Runtime.evaluate", expression=decoded, awaitPromise=True):
            raise RuntimeError("Chromium cannot show an image of the page")

    def screenshot(self):
        """Returns a PNG file."""
        return base64.b64decode(self.call("Page.captureScreenshot", optimizeForSpeed=True)["data"])

    def pdf(self):
        margins = {f"margin{side}": 0 for side in ("Top", "Bottom", "Left", "Right")}
        return base64.b64decode(self.call("Page.printToPDF", **margins)["data"])


@functools.cache
def browser():
    """Returns the browser of this process."""
    started = Browser()
    # Unlike `atexit`, this also runs in worker processes.
    multiprocessing.util.Finalize(None, started.close, exitpriority=1)
    return started
