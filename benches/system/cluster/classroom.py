#!/usr/bin/env python3
"""Plays the guide's demonstration before a class, on a simulated hotspot.

Three laptops run the nodes, and ten phones are the audience. `bench --clients 20 --reqs 200` runs three times:

  alone     Nobody watches.
  tabs      The phones have 30 tabs of the dashboard, each with an event stream to every node.
  class     The same. Meanwhile each phone fetches the reader, to which Embed leads it, and the leader is killed.

Prints a Markdown table. Exits with 1 if a request of `bench` fails, if a phone gets no reader, or if the tabs take more
than 30 % of the rate of `bench`.

Needs Linux, util-linux, iproute2, and access to /dev/net/tun.
"""

import argparse
import concurrent.futures
import contextlib
import gzip
import http.client
import json
import os
import re
import subprocess
import tempfile
import threading
import time

from links import LINKS
from network import Network, enter_private_network, prepare_for_hosts
from nodes import Node, fetch

LAPTOPS = 3
PHONES = 10
TABS = 30
PORT = 8081
RATE_SHARE_MIN = 0.7
READY_TIMEOUT_S = 30
IDLE_S = 10
# The leader is killed this long after the phones have begun, while they still download.
KILL_AFTER_S = 2
RECONNECT_S = 2
DOWNLOAD_TIMEOUT_S = 300
REQUEST_ERRORS = (OSError, http.client.HTTPException)


class Laptop(Node):
    def __init__(self, name, directory, host, binary):
        super().__init__(name, directory, PORT, raft_port=None)
        self.host = host
        self.binary = binary
        self.url = f"http://{host.address}:{PORT}"

    def run(self, *arguments):
        """Runs a command on this laptop, and returns its JSON."""
        command = self.host.command([self.binary, *arguments, "--json"])
        done = subprocess.run(command, env=self.environment(), stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if not done.stdout:
            raise SystemExit(f"{arguments[0]} failed on {self.name}: {done.stderr}")
        return json.loads(done.stdout)

    def metric(self, name):
        """Unlike the status, the metrics cause no traffic between the nodes."""
        found = re.search(rf"^stegcluster_{name} (\S+)$", fetch(f"{self.url}/metrics")[1].decode(), re.MULTILINE)
        return found and float(found[1])


def wait_healthy(laptops):
    can_lose = (len(laptops) - 1) // 2
    deadline = time.monotonic() + READY_TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(*REQUEST_ERRORS):
            if all(laptop.metric("cluster_can_lose") == can_lose for laptop in laptops):
                return
        time.sleep(0.2)
    raise SystemExit("the cluster has not become healthy")


@contextlib.contextmanager
def connect(phone, laptop):
    with contextlib.closing(http.client.HTTPConnection(laptop.host.address, PORT)) as connection:
        connection.sock = phone.socket()
        connection.sock.settimeout(DOWNLOAD_TIMEOUT_S)
        connection.sock.connect((laptop.host.address, PORT))
        yield connection


def follow_events(phone, laptop):
    """Reads one event stream of a tab. Never returns."""
    while True:
        with contextlib.suppress(*REQUEST_ERRORS), connect(phone, laptop) as connection:
            connection.request("GET", "/cluster/events?traffic=1")
            while connection.sock.recv(1 << 16):
                pass
        time.sleep(RECONNECT_S)


def fetch_reader(phone, laptops):
    """Fetches the reader from the first laptop, and from the second if that connection fails. Returns the seconds and
    the attempts."""
    started = time.monotonic()
    for attempt, laptop in enumerate(laptops[:2], 1):
        with contextlib.suppress(*REQUEST_ERRORS), connect(phone, laptop) as connection:
            connection.request("GET", "/page/stegcluster-reader.html", headers={"Accept-Encoding": "gzip"})
            response = connection.getresponse()
            body = response.read()
            if response.status != 200:
                raise SystemExit(f"a phone got {response.status} for the reader: {body[:200]}")
            if gzip.decompress(body).endswith(b"</html>\n"):
                return time.monotonic() - started, attempt
    raise SystemExit(f"the phone {phone.address} got no reader")


def idle_mbit_s(network):
    before = network.sent_bytes.value
    time.sleep(IDLE_S)
    return (network.sent_bytes.value - before) * 8 / IDLE_S / 1e6


def bench(laptop):
    """Returns the requests per second, and the number of failed requests."""
    report = laptop.run("bench", "--clients", "20", "--reqs", "200")
    return report["throughput_rps"], report["failed"]


def start_cluster(network, count, binary, directory):
    """Starts a node on each of the first `count` hosts. Returns those laptops once the cluster is healthy."""
    laptops = [Laptop(f"n{number}", directory, host, binary) for number, host in enumerate(network.hosts[:count], 1)]
    peers = ",".join(f"{laptop.name}={laptop.host.address}" for laptop in laptops)
    network.make_slow()
    for laptop in laptops:
        laptop.spawn(laptop.host.command([binary, "serve", f"--id={laptop.name}", f"--peers={peers}"]))
    wait_healthy(laptops)
    return laptops


def play(binary, directory):
    """Returns true if all targets are met."""
    network = Network(1, LAPTOPS + PHONES, LINKS["hotspot"])
    laptops = start_cluster(network, LAPTOPS, binary, directory)
    phones = network.hosts[LAPTOPS:]
    teacher = next(laptop for laptop in laptops if not laptop.metric("raft_is_leader"))

    without_tabs_mbit_s = idle_mbit_s(network)
    runs = {"alone": bench(teacher)}
    for tab in range(TABS):
        for laptop in laptops:
            threading.Thread(target=follow_events, args=(phones[tab % PHONES], laptop), daemon=True).start()
    time.sleep(RECONNECT_S)
    tab_mbit_s = (idle_mbit_s(network) - without_tabs_mbit_s) / TABS
    runs["tabs"] = bench(teacher)

    with concurrent.futures.ThreadPoolExecutor(PHONES + 1) as pool:
        load = pool.submit(bench, teacher)
        downloads = []
        for number, phone in enumerate(phones):
            first = number % LAPTOPS
            downloads.append(pool.submit(fetch_reader, phone, laptops[first:] + laptops[:first]))
        time.sleep(KILL_AFTER_S)
        failover = teacher.run("kill-leader", "--wait")
        runs["class"] = load.result()
        seconds, attempts = zip(*(future.result() for future in downloads), strict=True)

    alone_rate = runs["alone"][0]
    print("| run | requests of `bench` per second | share of the first run | failed |\n|---|---|---|---|")
    for name, (rate, failed) in runs.items():
        print(f"| {name} | {rate:.0f} | {rate / alone_rate:.2f} | {failed} |")
    print(f"\nAn idle tab took {tab_mbit_s:.2f} Mbit/s.")
    print(f"The new leader was elected after {failover['elected_ms']:.0f} ms.")
    print(f"All {PHONES} phones got the reader, after {min(seconds):.0f} to {max(seconds):.0f} s.")
    print(f"{sum(attempts) - PHONES} of them asked a second laptop.")
    return runs["tabs"][0] >= RATE_SHARE_MIN * alone_rate and not any(failed for _, failed in runs.values())


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY", type=os.path.abspath, help="the result of `make build`")
    arguments = parser.parse_args()
    enter_private_network()
    prepare_for_hosts()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        raise SystemExit(0 if play(arguments.binary, directory) else 1)


if __name__ == "__main__":
    main()
