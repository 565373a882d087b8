"""Connects network namespaces by a simulated radio. Begin with `Network`.

Many kernels lack netem, so a process queues, delays and drops the packets, between TUN devices.
Needs Linux, util-linux and iproute2.
"""

import collections
import contextlib
import ctypes
import dataclasses
import fcntl
import heapq
import itertools
import multiprocessing
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time

OBSERVER_ADDRESS = "10.255.0.1"
MTU = 1500
# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
CLONE_NEWNET = 0x40000000
# Wi-Fi has separate queues for packets with at least this DSCP (RFC 8325, section 2.3).
PRIORITY_DSCP_MIN = 32


@dataclasses.dataclass(frozen=True)
class Link:
    """The link between two hosts. Delay and jitter apply to each direction."""

    title: str
    delay_ms: float = 0
    # The mean of an additional, exponentially distributed delay. Packets stay in order.
    jitter_ms: float = 0
    # The rate of one radio that all hosts share. 0 is no limit.
    rate_kbit_s: int = 0
    # The capacity of each of a host's queues.
    queue_packets: int = 256

    @property
    def is_fast(self):
        return not (self.delay_ms or self.jitter_ms or self.rate_kbit_s)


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
    """Gives the private network the observer's address, and a directory for the names of namespaces."""
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
    batch("ip", None, [f"address add {OBSERVER_ADDRESS}/32 dev lo"])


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

    def socket(self):
        """Returns a new TCP socket of this host."""
        libc = ctypes.CDLL(None, use_errno=True)
        with open("/proc/thread-self/ns/net") as own, open(f"/run/netns/{self.namespace}") as other:
            if libc.setns(other.fileno(), CLONE_NEWNET):
                raise SystemExit(f"cannot enter {self.namespace}: {os.strerror(ctypes.get_errno())}")
            try:
                return socket.socket(proto=socket.IPPROTO_TCP)
            finally:
                libc.setns(own.fileno(), CLONE_NEWNET)


class Network:
    """Hosts on a bridge of their own. `make_slow` replaces the bridge by `link`.

    This process observes each host through another veth, which is always fast. Call `prepare_for_hosts` first."""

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
        self.sent_bytes = multiprocessing.RawValue("q", 0)
        # The last byte of the address of the host that is off the air, or 0.
        self._paused = multiprocessing.RawValue("i", 0)
        devices = {host.address: self._add_tun(host) for host in self.hosts}
        arguments = (devices, link, self.forwarder_lag_s, self.sent_bytes, self._paused)
        self.forwarder = multiprocessing.get_context("fork").Process(target=forward, args=arguments, daemon=True)
        self.forwarder.start()

    def _add_host(self, host, bridge):
        name = host.namespace
        batch("ip", None, [
            f"netns add {name}",
            f"link add {name} up master {bridge} type veth peer name peers netns {name}",
            f"link add {name}c up type veth peer name observer netns {name}",
            f"route add {host.address} dev {name}c src {OBSERVER_ADDRESS}",
        ])
        batch("ip", name, [
            "link set lo up",
            "link set peers up",
            "link set observer up",
            f"address add {host.address}/24 dev peers",
            f"route add {OBSERVER_ADDRESS} dev observer src {host.address}",
        ])
        # While the link changes, packets arrive on another device than the one that responses leave
        # by.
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

    @contextlib.contextmanager
    def off_the_air(self, host):
        """Drops the packets from and to `host`, if the link is slow."""
        self._paused.value = socket.inet_aton(host.address)[-1]
        try:
            yield
        finally:
            self._paused.value = 0

    def make_slow(self):
        """Sends all further packets over the link. Open connections stay open."""
        self.is_slow = True
        for host in self.hosts:
            others = [other.address for other in self.hosts if other != host]
            batch("ip", host.namespace, [f"route add {to} dev forwarder src {host.address}" for to in others])


Packet = collections.namedtuple("Packet", "queued_at source target data")


class Radio:
    """Transmits one packet at a time. The hosts take turns, and each sends its marked packets first."""

    def __init__(self, link):
        self.link = link
        # The marked and the unmarked packets of each host that has any, in the order of their
        # turns.
        self.waiting = collections.OrderedDict()
        self.busy_until = 0

    def enqueue(self, packet):
        marked, unmarked = self.waiting.setdefault(packet.source, (collections.deque(), collections.deque()))
        dscp = packet.data[1] >> 2
        queue = marked if dscp >= PRIORITY_DSCP_MIN else unmarked
        if len(queue) < self.link.queue_packets:
            queue.append(packet)

    def transmit(self, now):
        """Yields each packet whose turn has come, with the time at which its transmission ends."""
        while self.waiting and self.busy_until <= now:
            source, (marked, unmarked) = self.waiting.popitem(last=False)
            packet = (marked or unmarked).popleft()
            if marked or unmarked:
                self.waiting[source] = (marked, unmarked)
            self.busy_until = max(self.busy_until, packet.queued_at)
            if self.link.rate_kbit_s:
                self.busy_until += 8 * len(packet.data) / (1000 * self.link.rate_kbit_s)
            yield packet, self.busy_until


def forward(devices, link, lag_s, sent_bytes, paused):
    """Forwards IPv4 packets between TUN devices, which are given by their hosts' addresses. Never returns."""
    # A real network does not wait for the CPU. Only root may raise the priority.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    targets = {bytes(map(int, address.split("."))): device for address, device in devices.items()}
    sources = list(devices.values())
    radio = Radio(link)
    queue = []
    last_due = {}
    sequence = itertools.count()
    while True:
        deadlines = [due for due, *_ in queue[:1]]
        if radio.waiting:
            deadlines.append(radio.busy_until)
        timeout_s = max(0, min(deadlines) - time.monotonic()) if deadlines else None
        readable = select.select(sources, [], [], timeout_s)[0]
        now = time.monotonic()
        for source in readable:
            data = os.read(source, MTU)
            if data[0] >> 4 == 4 and data[16:20] in targets:
                radio.enqueue(Packet(now, source, targets[data[16:20]], data))
        for packet, sent_at in radio.transmit(now):
            sent_bytes.value += len(packet.data)
            is_off_the_air = paused.value in (packet.data[15], packet.data[19])
            if is_off_the_air:
                continue
            delay_ms = link.delay_ms + link.jitter_ms * random.expovariate(1)
            path = packet.source, packet.target
            last_due[path] = max(sent_at + delay_ms / 1000, last_due.get(path, 0))
            heapq.heappush(queue, (last_due[path], next(sequence), packet))
        while queue and queue[0][0] <= now:
            due, _, packet = heapq.heappop(queue)
            os.write(packet.target, packet.data)
            lag_s.value = max(lag_s.value, now - due)
