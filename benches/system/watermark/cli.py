"""Starts a node, and runs the same commands as users."""

import atexit
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import time

BINARY = os.environ.get("STEGCLUSTER", "stegcluster")


def start():
    """Starts a node, waits until it serves, and returns its address."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{free.getsockname()[1]}"
    data = tempfile.TemporaryDirectory()
    command = [BINARY, "serve", "--listen", address, "--data-dir", data.name]
    node = subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def stop():
        node.terminate()
        node.wait()
        data.cleanup()

    atexit.register(stop)
    deadline = time.monotonic() + 30
    while subprocess.run([BINARY, "status", "--servers", address], capture_output=True).returncode:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{BINARY} does not serve at {address}")
    return address


ADDRESS = start()


def run(command, *arguments):
    arguments = [BINARY, command, "--servers", ADDRESS, "--json", *map(str, arguments)]
    result = subprocess.run(arguments, capture_output=True, text=True)
    lines = [json.loads(line) for line in result.stdout.splitlines()]
    if not lines:
        raise RuntimeError(result.stderr)
    return lines


def mark(photo, recipient):
    """Marks a photo. Returns the marked file, and the id of its record."""
    [copy] = run("mark", photo, "--for", recipient)
    return pathlib.Path(copy["file"]), copy["record"]["id"]


def trace(files):
    """Returns for each file the id of the marked copy that it comes from, or None."""
    lines = run("trace", *files)
    return [line["records"][0]["id"] if line["match"] in ("exact", "mark") and line["records"] else None for line in lines]
