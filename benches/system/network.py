"""Connects network namespaces by a link that can suddenly become slow. Begin with `Network`.

Many kernels lack netem, so a process delays and drops the packets, between TUN devices. The kernel's tbf limits the
bandwidth. Needs Linux, util-linux and iproute2.
"""

import contextlib
import dataclasses
import fcntl
import heapq
import itertools
import multiprocessing
import os
import random
import select
import struct
import subprocess
import sys
import time

CLIENT_ADDRESS = "10.255.0.1"
MTU = 1500
# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
# At 1 Mbit/s, this queue holds the packets of 0.3 s.
TBF_QUEUE = "burst 4k limit 38k"


@dataclasses.dataclass(frozen=True)
class Link:
    """The link between two hosts. All values apply to each direction."""

    title: str
    delay_ms: float = 0
    # The mean of an additional, exponentially distributed delay. Packets stay in order.
    jitter_ms: float = 0
    loss_percent: float = 0
    # The limit for all that a host sends, and for all that it receives. 0 is no limit.
    rate_kbit_s: int = 0

    @property
    def needs_forwarder(self):
        return bool(self.delay_ms or self.jitter_ms or self.loss_percent)

    @property
    def is_fast(self):
        return not (self.needs_forwarder or self.rate_kbit_s)


def enter_private_network():
    """Runs this script again in private network, mount and process namespaces. Returns only there.

    All devices and child processes vanish when the script ends."""
    if os.environ.pop("IN_PRIVATE_NETWORK", None) is None:
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        user = ["--map-root-user"] if os.geteuid() else []
        command = ["unshare", *user, "-npf", "--mount-proc", "--kill-child", sys.executable, *sys.argv]
        os.execvpe("unshare", command, {**environment, "IN_PRIVATE_NETWORK": "1"})
    batch("ip", None, [f"link set lo up mtu {MTU}"])


def prepare_for_hosts():
    """Gives the private network the clients' address, and a directory for the names of namespaces."""
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
    batch("ip", None, [f"address add {CLIENT_ADDRESS}/32 dev lo"])


def batch(tool, namespace, commands):
    """Runs commands of `ip` or `tc` in a namespace, or in ours."""
    where = ["-n", namespace] if namespace else []
    subprocess.run([tool, *where, "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


@dataclasses.dataclass(frozen=True)
class Host:
    # Also the name of the host's port on the bridge.
    namespace: str
    address: str

    def command(self, arguments):
        """Returns a command that runs `arguments` on this host."""
        return ["nsenter", f"--net=/run/netns/{self.namespace}", *arguments]


class Network:
    """Hosts on a bridge of their own. `set_slow` replaces the bridge by `link`, and back.

    Clients reach each host through another veth, which is always fast. Call `prepare_for_hosts` first."""

    def __init__(self, number, size, link):
        self.link = link
        self.is_slow = False
        self.hosts = [Host(f"net{number}host{i}", f"10.{number}.0.{i}") for i in range(1, size + 1)]
        # The longest time by which the forwarder missed a packet's due time.
        self.forwarder_lag_s = multiprocessing.RawValue("d", 0)
        bridge = f"net{number}"
        batch("ip", None, [f"link add {bridge} up type bridge"])
        for host in self.hosts:
            self._add_host(host, bridge)
        if link.needs_forwarder:
            devices = {host.address: self._add_tun(host) for host in self.hosts}
            arguments = (devices, link, self.forwarder_lag_s)
            multiprocessing.get_context("fork").Process(target=forward, args=arguments, daemon=True).start()

    def _add_host(self, host, bridge):
        name = host.namespace
        batch("ip", None, [
            f"netns add {name}",
            f"link add {name} up master {bridge} type veth peer name peers netns {name}",
            f"link add {name}c up type veth peer name clients netns {name}",
            f"route add {host.address} dev {name}c src {CLIENT_ADDRESS}",
        ])
        # tbf must see single packets, not the large ones of segmentation offload.
        offload = "gso_max_segs 1" if self.link.rate_kbit_s else ""
        batch("ip", name, [
            "link set lo up",
            f"link set peers up {offload}",
            "link set clients up",
            f"address add {host.address}/24 dev peers",
            f"route add {CLIENT_ADDRESS} dev clients src {host.address}",
        ])
        # While the link changes, packets arrive on another device than the one that responses leave by.
        accept_all = "for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$file; done"
        subprocess.run(host.command(["sh", "-c", accept_all]), check=True)

    @staticmethod
    def _add_tun(host):
        """Gives the host a TUN device. Returns its file descriptor."""
        name = f"{host.namespace}t"
        descriptor = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        batch("ip", None, [f"link set {name} netns {host.namespace}"])
        batch("ip", host.namespace, [f"link set {name} name forwarder", "link set forwarder up txqueuelen 10000"])
        return descriptor

    def set_slow(self, is_slow):
        """Changes the link. Open connections stay open."""
        if is_slow == self.is_slow:
            return
        self.is_slow = is_slow
        verb = "add" if is_slow else "delete"
        for host in self.hosts:
            if self.link.needs_forwarder:
                others = [other.address for other in self.hosts if other != host]
                batch("ip", host.namespace, [f"route {verb} {to} dev forwarder src {host.address}" for to in others])
            if self.link.rate_kbit_s:
                tbf = f"tbf rate {self.link.rate_kbit_s}kbit {TBF_QUEUE}" if is_slow else ""
                # Only the uplink is limited if the packets bypass the bridge.
                uplink = "forwarder" if self.link.needs_forwarder else "peers"
                batch("tc", host.namespace, [f"qdisc {verb} dev {uplink} root {tbf}"])
                batch("tc", None, [f"qdisc {verb} dev {host.namespace} root {tbf}"])


def forward(devices, link, lag_s):
    """Forwards IPv4 packets between TUN devices, which are given by their hosts' addresses. Never returns."""
    # A real network does not wait for the CPU. Only root may raise the priority.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    targets = {bytes(map(int, address.split("."))): device for address, device in devices.items()}
    sources = list(devices.values())
    queue = []
    last_due = {}
    sequence = itertools.count()
    while True:
        timeout_s = max(0, queue[0][0] - time.monotonic()) if queue else None
        readable = select.select(sources, [], [], timeout_s)[0]
        now = time.monotonic()
        for source in readable:
            packet = os.read(source, MTU)
            target = targets.get(packet[16:20]) if packet[0] >> 4 == 4 else None
            if target is None or random.random() * 100 < link.loss_percent:
                continue
            delay_ms = link.delay_ms + link.jitter_ms * random.expovariate(1)
            due = max(now + delay_ms / 1000, last_due.get((source, target), 0))
            last_due[source, target] = due
            heapq.heappush(queue, (due, next(sequence), target, packet))
        while queue and queue[0][0] <= now:
            due, _, target, packet = heapq.heappop(queue)
            os.write(target, packet)
            lag_s.value = max(lag_s.value, now - due)
