"""Starts nodes as real processes, for the benchmarks, tests/e2e/outside and tests/releases. Begin with `running`."""

import contextlib
import http.client
import json
import os
import pathlib
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

# Below the ephemeral ports, which the kernel assigns to outgoing connections.
PORTS = range(20000, 32000)
HEALTHY_TIMEOUT_S = 60.0
REQUEST_TIMEOUT_S = 10.0
# Asks no proxy for a node.
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_ports(count):
    """Returns free local ports."""
    found, start = [], os.getpid() % 300 * 40
    for offset in range(len(PORTS)):
        port = PORTS[(start + offset) % len(PORTS)]
        with socket.socket() as sock:
            try:
                sock.bind(("127.0.0.1", port))
                found.append(port)
            except OSError:
                continue
        if len(found) == count:
            return found
    raise SystemExit("no free ports")


def cpu_s(pid):
    """Returns the user and system time of a process."""
    with open(f"/proc/{pid}/stat") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def fetch(url, data=None, headers=None, timeout=REQUEST_TIMEOUT_S):
    """Returns the status and the body. Raises OSError if there is no response."""
    request = urllib.request.Request(url, data=data, headers=headers or {})
    try:
        with DIRECT.open(request, timeout=timeout) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def etcd_command(binary, name, data_dir, client_address, peers):
    """Returns the command for an etcd node with default settings. `peers` has each node's HOST:PORT by its name."""
    members = ",".join(f"{peer}=http://{address}" for peer, address in peers.items())
    return [
        binary, f"--name={name}", f"--data-dir={data_dir}", f"--initial-cluster={members}",
        f"--listen-client-urls=http://{client_address}", f"--advertise-client-urls=http://{client_address}",
        f"--listen-peer-urls=http://{peers[name]}", f"--initial-advertise-peer-urls=http://{peers[name]}",
    ]


class Node:
    def __init__(self, name, directory, http_port, raft_port):
        self.name, self.http_port, self.raft_port = name, http_port, raft_port
        self.data_dir = os.path.join(directory, name)
        self.log = os.path.join(directory, f"{name}.log")
        self.url = f"http://127.0.0.1:{http_port}"
        self.process = None

    def start(self, binary, peers, extra=()):
        command = [
            binary, "serve", f"--id={self.name}", f"--listen=127.0.0.1:{self.http_port}",
            f"--raft-listen=127.0.0.1:{self.raft_port}", f"--data-dir={self.data_dir}", *extra,
        ]
        command.append(f"--peers={peers}" if peers else "--init")
        self.spawn(command)

    def environment(self):
        """Returns this process's variables, with the node's own homes, and without those that configure a node."""
        clean = {k: v for k, v in os.environ.items() if not k.startswith(("STEGCLUSTER_", "ETCD_", "RUST_LOG"))}
        homes = {f"XDG_{kind}_HOME": f"{self.data_dir}.{kind.lower()}" for kind in ("DATA", "STATE", "CACHE")}
        return {**clean, **homes, "HOME": f"{self.data_dir}.home", "NO_COLOR": "1"}

    def spawn(self, command, cwd=None):
        """Runs `command` as this node."""
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                command, cwd=cwd, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment(),
            )

    def signal(self, number):
        self.process.send_signal(number)

    def wait(self, timeout=30):
        return self.process.wait(timeout)

    def stop(self):
        """Sends SIGTERM. Returns the exit code."""
        self.signal(signal.SIGTERM)
        return self.wait()

    def kill(self):
        self.process.kill()
        self.wait()

    def admin_headers(self):
        with open(os.path.join(self.data_dir, "admin.token")) as file:
            return {"Authorization": f"Bearer {file.read().strip()}"}

    def status(self):
        try:
            code, body = fetch(f"{self.url}/api/v1/status", timeout=2)
            return json.loads(body) if code == 200 else None
        except OSError:
            return None


class Cluster:
    def __init__(self, directory, size):
        self.directory = pathlib.Path(directory)
        ports = free_ports(2 * size)
        self.nodes = [
            Node(f"n{i + 1}", directory, ports[2 * i], ports[2 * i + 1]) for i in range(size)
        ]
        self.peers = "" if size == 1 else ",".join(
            f"{n.name}=127.0.0.1:{n.http_port}/{n.raft_port}" for n in self.nodes
        )

    def start(self, node, binary, extra=()):
        node.start(binary, self.peers, extra)

    def leader(self):
        """Returns the leader if all nodes agree that all are healthy voters, else None."""
        leaders = set()
        for node in self.nodes:
            status = node.status()
            if not status or not status["quorum"]:
                return None
            healthy = [
                n for n in status["nodes"]
                if n["healthy"] and n["voter"] and n["role"] in ("Leader", "Follower")
            ]
            if len(healthy) != len(self.nodes):
                return None
            leaders.add(status["leader_id"])
        if len(leaders) != 1:
            return None
        return next(node for node in self.nodes if node.name in leaders)

    def wait_healthy(self, timeout=HEALTHY_TIMEOUT_S):
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            leader = self.leader()
            if leader:
                return leader
            time.sleep(0.05)
        tails = "\n".join(
            subprocess.run(["tail", "-5", n.log], capture_output=True, text=True).stdout
            for n in self.nodes
        )
        raise SystemExit(f"the cluster is not healthy after {timeout:.0f} s\n{tails}")

    def terminate(self, timeout=30):
        """Sends SIGTERM to all nodes and waits for them. Kills them and raises TimeoutExpired if one stays."""
        started = [node for node in self.nodes if node.process]
        try:
            for node in started:
                node.signal(signal.SIGTERM)
            for node in started:
                node.wait(timeout)
        finally:
            self.stop()

    def stop(self):
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                node.process.kill()
                node.process.wait()


@contextlib.contextmanager
def unstarted(size, directory=None):
    """Yields a cluster whose nodes the caller starts, and kills them afterwards.

    Their files are temporary, unless `directory` names a new directory for them."""
    with contextlib.ExitStack() as stack:
        if directory:
            directory.mkdir(parents=True)
        else:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="stegcluster-"))
        cluster = Cluster(directory, size)
        stack.callback(cluster.stop)
        yield cluster


@contextlib.contextmanager
def running(binary, size=1, flags=(), directory=None):
    """Like `unstarted`, but yields a healthy cluster with an empty ledger. Each `serve` gets `flags`."""
    with unstarted(size, directory) as cluster:
        for node in cluster.nodes:
            cluster.start(node, binary, flags)
        cluster.wait_healthy()
        yield cluster


@contextlib.contextmanager
def single_node(binary, flags=()):
    """Yields the node of a cluster of one."""
    with running(binary, flags=flags) as cluster:
        yield cluster.nodes[0]


def encode_form(fields):
    """Encodes `fields`, a dict of bytes, as a multipart form. Returns the content type and the body."""
    boundary = os.urandom(16).hex().encode()
    part = b'--%s\r\nContent-Disposition: form-data; name="%s"; filename="a"\r\n\r\n%s\r\n'
    body = b"".join(part % (boundary, name.encode(), value) for name, value in fields.items())
    return f"multipart/form-data; boundary={boundary.decode()}", body + b"--%s--\r\n" % boundary


def post_form(node, route, fields, accept="*/*", headers=None):
    """Sends `fields` to /api/v1/ROUTE; see `encode_form`. Returns the status and the body."""
    content_type, body = encode_form(fields)
    headers = {"Content-Type": content_type, "Accept": accept, **node.admin_headers(), **(headers or {})}
    return fetch(f"{node.url}/api/v1/{route}", body, headers, timeout=300)


def fill(node, records, clients=64):
    """Commits real records; `bench` deletes its own. Returns records per second."""

    headers = node.admin_headers()

    def write(client):
        connection = http.client.HTTPConnection(node.url.removeprefix("http://"), timeout=60)
        for _ in range(client, records, clients):
            connection.request("POST", "/api/commit", headers=headers)
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise SystemExit(f"{node.name}: {response.status} {text[:200]}")
        connection.close()

    started = time.monotonic()
    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(write, range(clients)))
    return records / (time.monotonic() - started)
