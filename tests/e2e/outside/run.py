#!/usr/bin/env python3
"""Uses three nodes as ordinary users do: with curl, Python and wrk.
No client retries.

usage: run.py BINARY [--photos DIR] [--requests 50]

Starts three nodes under --supervise with default settings, and stops them again. Fails if a request
fails, except those that a killed node was handling. Also fails after an unnecessary election, or if
a node uses too much memory. Needs only the standard library, curl, wrk, and Linux (for /proc).
"""

import argparse
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

HERE = pathlib.Path(__file__).resolve().parent
ASSETS = HERE.parents[2] / "assets"
# The deployment guide's limit for a run in which the leader is killed.
FAILED_PERCENT_MAX = 1

sys.path.append(str(HERE.parents[2] / "benches" / "system"))
from nodes import Cluster  # noqa: E402


def status(server):
    with urllib.request.urlopen(f"{server}/cluster/status", timeout=30) as response:
        return json.load(response)


def wait(what, condition):
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.05)
    sys.exit(f"timed out after 30 s: {what}")


def node_pids(supervisor):
    """Returns the process ids of a supervisor's nodes."""
    parent = supervisor.process.pid
    text = pathlib.Path(f"/proc/{parent}/task/{parent}/children").read_text()
    return [int(pid) for pid in text.split()]


def curl(*arguments, cwd=None):
    command = ["curl", "-sS", "-w", "%{http_code}", *arguments]
    return subprocess.run(command, capture_output=True, text=True, cwd=cwd).stdout


def load(servers, *arguments, failed_max=0.0):
    command = [sys.executable, HERE / "load.py", *servers, "--failed-max", str(failed_max), *arguments]
    result = subprocess.run(list(map(str, command)), capture_output=True, text=True)
    print(" ".join(map(str, arguments)) or "defaults", result.stdout.strip(), result.stderr.strip(), flush=True)
    return result.returncode == 0


def wrk(url):
    """Returns true if wrk has sent requests, and all of them have succeeded."""
    command = ["wrk", "-t1", "-c50", "-d3s", "--timeout", "60s", url]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    print(output, flush=True)
    has_requests = re.search(r"^ *[1-9]\d* requests in ", output, re.MULTILINE) is not None
    return has_requests and "Non-2xx" not in output and "Socket errors" not in output


def kill_under_load(server, pid):
    """Kills the process once the cluster has committed 20 more entries."""
    def committed():
        return max(node["commit"] for node in status(server)["nodes"])
    before = committed()
    wait("a load", lambda: committed() >= before + 20)
    os.kill(pid, signal.SIGKILL)


def single_requests(server, directory):
    """Sends single requests as curl or a browser form would."""
    secret, image = directory / "Br\u00fccke 1.txt", directory / "out.png"
    secret.write_text("attack at dawn")
    form = ["-F", f"file=@{secret}", "-F", "cover=@/dev/null;filename=", "-F", "passphrase="]
    yield "embed", curl(*form, "-H", "Accept: image/png", "-o", image, f"{server}/api/embed") == "200"
    response = directory / "response.json"
    found = curl("-F", f"file=@{image}", "-o", response, f"{server}/api/extract") == "200"
    yield "extract", found
    yield "the file name round-trips", json.loads(response.read_text())["recovered_name"] == secret.name
    empty = ["-F", f"file=@{secret}", "-F", "cover=@/dev/null;filename=photo.jpg"]
    yield "an empty photo is an error", curl(*empty, "-o", response, f"{server}/api/embed") == "400"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--photos", type=pathlib.Path, default=ASSETS)
    parser.add_argument("--requests", type=int, default=50, help="requests for each of 20 clients")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="stegcluster-outside-") as directory:
        directory = pathlib.Path(directory)
        photos = directory / "photos"
        photos.mkdir()
        for photo in options.photos.iterdir():
            if photo.suffix in (".jpg", ".png"):
                shutil.copy(photo, photos)
        binary = os.path.abspath(options.binary)
        cluster = Cluster(directory, 3)
        try:
            for node in cluster.nodes:
                # The node finds its addresses in --peers, and uses the default data directory.
                serve = [binary, "serve", "--id", node.name, "--peers", cluster.peers, "--supervise"]
                node.spawn(serve, cwd=directory)
            results = dict(check(cluster.nodes, directory, photos, options.requests))
        finally:
            cluster.terminate()
    for what, passed in results.items():
        print("ok    " if passed else "FAILED", what)
    return int(not all(results.values()))


def check(nodes, directory, photos, requests):
    servers = [node.url for node in nodes]
    wait("a cluster", lambda: all(status(server)["quorum"] for server in servers))
    yield from single_requests(servers[0], directory)
    term = status(servers[0])["term"]
    yield "one client", load(servers, "--clients", 1, "--requests", 10)
    yield "20 clients", load(servers, "--requests", requests)
    yield "200 clients with photos", load(
        servers, "--clients", 200, "--requests", 5, "--covers", photos, "--seconds", 20)
    yield "wrk", wrk(f"{servers[0]}/api/dataset/3")
    yield "there was no election", status(servers[0])["term"] == term
    leader = int(status(servers[0])["leader_id"][1]) - 1
    killing = threading.Thread(target=kill_under_load, args=[servers[0], node_pids(nodes[leader])[0]])
    killing.start()
    # Each client may lose one request: the one that the killed node was handling. It sends enough
    # requests for that to be within the guide's limit.
    requests = max(requests, 100 // FAILED_PERCENT_MAX)
    failed_max = 100 / requests
    yield "20 clients, and the leader is killed", load(
        servers, "--requests", requests, failed_max=failed_max)
    killing.join()
    yield "another node leads", status(servers[leader - 1])["term"] > term
    peaks = [re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]
             for node in nodes for pid in node_pids(node)]
    print("peak memory of each node, in MiB:", [int(peak) // 1024 for peak in peaks])
    yield "memory", max(map(int, peaks)) < 2048 * 1024


if __name__ == "__main__":
    raise SystemExit(main())
