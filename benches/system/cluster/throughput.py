#!/usr/bin/env python3
"""Compares a whole cluster with its baselines, in one run on one machine.

Runs three nodes, and for commits also three etcd nodes if etcd is installed, all on this machine.
The load goes to one cluster at a time, so that both have the same conditions.

  commit    Stores a record without an image, fsynced on a majority. The baseline is etcd: a PUT of
            a key of 36 bytes with a value of 300 (a record has about 330), through its HTTP-JSON
            gateway. wrk creates the load for both, because it favours neither. `stegcluster bench`
            is measured too, because users have it. With both, a single client uses the leader, and
            more clients are spread over all nodes and stay there.
  embed     Embeds 50 kB in a photo of 1920x1080 that comes with each request, and then in the
            node's own cover. The response is a PNG. The baseline is a plain socket server that sends
            responses of the same size without any work.

    benches/system/cluster/throughput.py --stegcluster target/release/stegcluster --seconds 10
    benches/system/cluster/throughput.py --only commit --clients 20
    benches/system/cluster/throughput.py --write docs/benchmarks.md      # the table there, as `make bench` does
"""

import argparse
import json
import multiprocessing
import os
import platform
import re
import shutil
import socket
import subprocess
import sys
import time

from nodes import ROOT, etcd_command, fetch, running, unstarted

SECRET_BYTES = 50_000
COVER = ROOT / "assets/dandelions.jpg"
BOUNDARY = "stegcluster-bench"

# Sends different requests to several addresses. Each thread uses one address.
WRK = """
local ports = {%s}
local turn = 0
function setup(thread)
  turn = turn %% #ports + 1
  local addrs = wrk.lookup("127.0.0.1", ports[turn])
  for _, addr in ipairs(addrs) do if wrk.connect(addr) then thread.addr = addr end end
  thread:set("id", turn)
end
%s
function done(summary, latency, requests)
  local e = summary.errors
  io.write(string.format('REPORT {"requests": %%d, "seconds": %%f, "p50": %%f, "p99": %%f, "failed": %%d}\\n',
    summary.requests, summary.duration / 1e6, latency:percentile(50) / 1e3,
    latency:percentile(99) / 1e3, e.connect + e.read + e.write + e.status + e.timeout))
end
"""

COMMIT = """
wrk.method, wrk.path = "POST", "/api/commit"
"""

ETCD_PUT = """
local count, value = 0, string.rep("dmFs", 100)
local run = "%s"
function request()
  count = count + 1
  local key = string.format("%%012d%%012d%%024d", run, id, count)
  return wrk.format("POST", "/v3/kv/put", nil, '{"key":"' .. key .. '","value":"' .. value .. '"}')
end
"""

def wrk(directory, ports, clients, seconds, script):
    path = os.path.join(directory, "load.lua")
    with open(path, "w", encoding="utf-8") as file:
        file.write(WRK % (", ".join(map(str, ports)), script))
    threads = min(len(ports), clients)
    result = subprocess.run(
        ["wrk", f"-t{threads}", f"-c{clients}", f"-d{seconds}s", "--timeout=20s", f"-s{path}",
         f"http://127.0.0.1:{ports[0]}/"],
        capture_output=True, text=True, check=False,
    )
    found = re.search(r"REPORT (\{.*\})", result.stdout)
    if not found:
        raise SystemExit(f"wrk: {result.stdout[-500:]} {result.stderr[-500:]}")
    report = json.loads(found[1])
    report["rate"] = report["requests"] / report["seconds"]
    return report


def bench(binary, servers, clients, seconds, extra):
    command = [binary, "bench", f"--servers={servers}", f"--clients={clients}",
               f"--duration={seconds}s", "--json", *extra]
    result = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)
    latency = result["latency_ms"]
    return {"rate": result["throughput_rps"], "p50": latency["p50"], "p99": latency["p99"],
            "failed": result["failed"]}


def start_etcd(cluster):
    """Runs etcd with its default settings as each node."""
    peers = {node.name: f"127.0.0.1:{node.raft_port}" for node in cluster.nodes}
    for node in cluster.nodes:
        node.spawn(etcd_command("etcd", node.name, node.data_dir, f"127.0.0.1:{node.http_port}", peers))


def etcd_leader(cluster):
    for _ in range(200):
        for node in cluster.nodes:
            try:
                code, body = fetch(f"{node.url}/v3/maintenance/status", b"{}")
            except OSError:
                continue
            status = json.loads(body) if code == 200 else {}
            if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                return node
        time.sleep(0.1)
    raise SystemExit("etcd has no leader")


def form(cover):
    """Returns a multipart body with a secret, and with the cover if there is one."""
    parts = [("file", "secret.bin", os.urandom(SECRET_BYTES))]
    if cover:
        with open(cover, "rb") as file:
            parts.append(("cover", "cover.jpg", file.read()))
    body = b""
    for name, filename, content in parts:
        head = (f"--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"; "
                f"filename=\"{filename}\"\r\nContent-Type: application/octet-stream\r\n\r\n")
        body += head.encode() + content + b"\r\n"
    return body + f"--{BOUNDARY}--\r\n".encode()


def receive(connection, buffer, size):
    while size:
        received = connection.recv_into(buffer, min(size, len(buffer)))
        if not received:
            raise ConnectionError("the response was truncated")
        size -= received


def read_response(connection, buffer):
    """Reads one response of a node. Returns true for a 200."""
    received = 0
    while (end := bytes(buffer[:received]).find(b"\r\n\r\n")) < 0:
        more = connection.recv_into(buffer[received:4096])
        if not more:
            raise ConnectionError("no response")
        received += more
    head = bytes(buffer[:end]).lower()
    size = int(re.search(rb"content-length: (\d+)", head)[1])
    receive(connection, buffer, size - (received - end - 4))
    return head.startswith(b"http/1.1 200")


def fork(work, *args):
    """Runs `work` in a process of its own. An exception there ends only that process, and does not
    run our clean-up, which would delete the nodes' data."""
    multiprocessing.get_context("fork").Process(target=work, args=args, daemon=True).start()


def run_clients(ports, clients, seconds, request, read):
    """Runs `clients` processes that each run a closed loop. Returns their
    total rate and the latencies. wrk is too slow here, because it reads only 8 kB at a time, and
    threads would wait for the GIL."""
    started, pipes = time.monotonic(), []

    def client(port, pipe):
        buffer = memoryview(bytearray(1 << 20))
        times, failed = [], 0
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while time.monotonic() < started + seconds:
                sent = time.monotonic()
                connection.sendall(request)
                failed += not read(connection, buffer)
                times.append(time.monotonic() - sent)
        pipe.send((times, failed))

    for number in range(clients):
        ours, theirs = multiprocessing.Pipe(duplex=False)
        fork(client, ports[number % len(ports)], theirs)
        theirs.close()
        pipes.append(ours)
    times, failed = [], 0
    for pipe in pipes:
        each = pipe.recv()
        times += each[0]
        failed += each[1]
    elapsed = time.monotonic() - started
    times.sort()
    return {"rate": len(times) / elapsed, "p50": times[len(times) // 2] * 1e3,
            "p99": times[len(times) * 99 // 100] * 1e3, "failed": failed, "requests": len(times)}


def loopback_baseline(size, clients, seconds):
    """Measures plain sockets: each byte from the client triggers a response of `size` bytes."""
    with socket.create_server(("127.0.0.1", 0), backlog=clients) as listener:
        body, port = os.urandom(size), listener.getsockname()[1]

        def send():
            connection = listener.accept()[0]
            while connection.recv(1):
                connection.sendall(body)

        for _ in range(clients):
            fork(send)

        def read(connection, buffer):
            receive(connection, buffer, size)
            return True

        measured = run_clients([port], clients, seconds, b"x", read)
    return measured


def show(what, clients, result, baseline=None):
    ratio = f"{result['rate'] / baseline['rate']:5.2f}" if baseline else "     "
    p99 = f"{result['p99']:8.2f}" if "p99" in result else "       -"
    failed = f"  FAILED {result['failed']}" if result.get("failed") else ""
    print(f"{what:<34} {clients:>4} {result['rate']:9.1f}/s  {ratio}  p50 {result['p50']:8.2f}  "
          f"p99 {p99} ms{failed}", flush=True)
    return {"what": what, "clients": clients, **result, "ratio": float(ratio) if baseline else None}


def commits(args, cluster, leader, rows):
    ports = [node.http_port for node in cluster.nodes]
    has_etcd = shutil.which("etcd")
    with unstarted(3) as etcd:
        if has_etcd:
            start_etcd(etcd)
        for clients in args.clients or (1, 20, 100):
            baseline = None
            if has_etcd:
                at = [etcd_leader(etcd).http_port] if clients == 1 else [node.http_port for node in etcd.nodes]
                put = ETCD_PUT % (int(time.time()) % 10**6)
                baseline = wrk(cluster.directory, at, clients, args.seconds, put)
                rows.append(show("commit: etcd", clients, baseline))
            at = [leader.http_port] if clients == 1 else ports
            result = wrk(cluster.directory, at, clients, args.seconds, COMMIT)
            rows.append(show("commit: stegcluster", clients, result, baseline))
            servers = f"127.0.0.1:{leader.http_port}" if clients == 1 else cluster.servers()
            result = bench(args.stegcluster, servers, clients, args.seconds, ["--mode=commit"])
            rows.append(show("commit: stegcluster bench", clients, result, baseline))


def embed_request(node, cover):
    """Returns the bytes of an embed request, and the size of the PNG that it gives."""
    body = form(cover)
    headers = {"Content-Type": f"multipart/form-data; boundary={BOUNDARY}", "Accept": "image/png"}
    code, png = fetch(f"{node.url}/api/v1/embed", body, headers)
    if code != 200:
        raise SystemExit(f"embed: {code} {png[:300]}")
    head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    request = f"POST /api/v1/embed HTTP/1.1\r\nHost: localhost\r\n{head}Content-Length: {len(body)}\r\n\r\n"
    return request.encode() + body, len(png)


def embeds(args, cluster, leader, rows):
    for label, cover in (("cover sent", COVER), ("own cover", None)):
        request, size = embed_request(leader, cover)
        for clients in args.clients or (1, 20):
            baseline = loopback_baseline(size, clients, args.seconds)
            rows.append(show(f"loopback: {size} bytes", clients, baseline))
            at = [leader.http_port] if clients == 1 else [n.http_port for n in cluster.nodes]
            result = run_clients(at, clients, args.seconds, request, read_response)
            rows.append(show(f"embed: {label}", clients, result, baseline))


BEGIN, END = "<!-- begin: benches/system/cluster/throughput.py -->", "<!-- end -->"


def machine():
    """Returns the CPU, cores and memory, for the table's caption."""
    with open("/proc/cpuinfo", encoding="utf-8") as file:
        model = re.search(r"model name\s*: (.*)", file.read())
    with open("/proc/meminfo", encoding="utf-8") as file:
        kib = int(re.search(r"MemTotal:\s*(\d+)", file.read())[1])
    name = model[1].strip() if model else platform.machine()
    return f"{os.cpu_count()} cores ({name}), {kib / 2**20:.0f} GiB, Linux {platform.release()}"


def table(rows, args):
    """Returns the rows as Markdown. Each baseline comes before the rows that it is
    compared with."""
    lines = [
        BEGIN, "",
        f"{time.strftime('%Y-%m-%d')}, {machine()}; "
        f"`benches/system/cluster/throughput.py --seconds {args.seconds}`:", "",
        "| workload | clients | requests/s | ratio to baseline | p50, ms | p99, ms |",
        "|---|---|---|---|---|---|",
    ]
    for row in rows:
        ratio = f"{row['ratio']:.2f}" if row["ratio"] else "baseline"
        lines.append(f"| {row['what']} | {row['clients']} | {row['rate']:,.0f} | {ratio} | "
                     f"{row['p50']:.2f} | {row['p99']:.2f} |")
    return "\n".join([*lines, "", END])


def write(path, rows, args):
    with open(path, encoding="utf-8") as file:
        page = file.read()
    before, rest = page.split(BEGIN)
    _, after = rest.split(END)
    with open(path, "w", encoding="utf-8") as file:
        file.write(before + table(rows, args) + after)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--stegcluster", default="target/release/stegcluster")
    parser.add_argument("--seconds", type=int, default=10, help="duration of each measurement")
    parser.add_argument("--only", choices=["commit", "embed"])
    parser.add_argument("--clients", type=int, nargs="+", help="instead of 1, 20 and 100")
    parser.add_argument("--json", help="where to write all figures")
    parser.add_argument("--write", metavar="PAGE", help="put the table into this page")
    args = parser.parse_args()
    if not shutil.which("wrk"):
        raise SystemExit("needs wrk (Debian: apt install wrk)")
    rows = []
    with running(args.stegcluster, 3, [f"--cover={COVER}"]) as cluster:
        leader = cluster.wait_healthy()
        if args.only != "embed":
            commits(args, cluster, leader, rows)
        if args.only != "commit":
            embeds(args, cluster, leader, rows)
    if args.json:
        with open(args.json, "w", encoding="utf-8") as file:
            json.dump(rows, file, indent=1)
    if args.write:
        write(args.write, rows, args)
    sys.exit(1 if any(row.get("failed") for row in rows) else 0)


if __name__ == "__main__":
    main()
