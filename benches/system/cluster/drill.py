#!/usr/bin/env python3
"""Runs `failover-drill` on a simulated hotspot, and counts the elections that meet the guide's 100 ms.

The last laptop runs the drill, whose images fill the radio. Prints a Markdown table. Exits with 1 if the drill fails,
or if more than a tenth of the elections take longer.

Needs Linux, util-linux, iproute2, and access to /dev/net/tun.
"""

import argparse
import os
import statistics
import tempfile

from classroom import start_cluster
from links import LINKS
from network import Network, enter_private_network, prepare_for_hosts

ELECTED_MS_MAX = 100
IN_TIME_SHARE_MIN = 0.9


def measure(arguments, directory):
    """Returns true if the target is met."""
    network = Network(1, arguments.laptops, LINKS["hotspot"])
    laptops = start_cluster(network, arguments.laptops, arguments.binary, directory)
    report = laptops[-1].run("failover-drill", f"--iterations={arguments.faults}", "--yes")
    if report["verdict"] != "passed":
        raise SystemExit(f"the drill's verdict is: {report['verdict']}")
    times_ms = [iteration["elected_ms"] for iteration in report["iterations"]]
    in_time = sum(ms <= ELECTED_MS_MAX for ms in times_ms)
    median_ms = statistics.median(times_ms)
    print(f"| laptops | elections within {ELECTED_MS_MAX} ms | median, ms | slowest, ms |\n|---|---|---|---|")
    print(f"| {arguments.laptops} | {in_time} of {len(times_ms)} | {median_ms:.0f} | {max(times_ms):.0f} |")
    return in_time / arguments.faults >= IN_TIME_SHARE_MIN


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY", type=os.path.abspath, help="the result of `make build`")
    parser.add_argument("--laptops", type=int, choices=[3, 5], default=5, help="(%(default)s)")
    parser.add_argument("--faults", type=int, default=30, help="how often the leader is killed (%(default)s)")
    arguments = parser.parse_args()
    enter_private_network()
    prepare_for_hosts()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        raise SystemExit(0 if measure(arguments, directory) else 1)


if __name__ == "__main__":
    main()
