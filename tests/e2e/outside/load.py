#!/usr/bin/env python3
"""Loads nodes as an ordinary client does: it never retries, and knows nothing about the cluster.

Each client gets images from /api/dataset/{i} and embeds them, using the nodes in turn. It sends no
cover. With --covers, it embeds a kilobyte in photos from that directory instead. Prints one line
of JSON. Exits with 1 if more than --failed-max per cent of the requests failed.
"""

import argparse
import collections
import http.client
import json
import pathlib
import select
import threading
import time
import urllib.parse


def form(fields):
    """Encodes a multipart form as browsers do."""
    body = b""
    for name, (file_name, content) in fields.items():
        head = f'--XyZ\r\nContent-Disposition: form-data; name="{name}"; filename="{file_name}"\r\n\r\n'
        body += head.encode() + content + b"\r\n"
    return body + b"--XyZ--\r\n", {"Content-Type": "multipart/form-data; boundary=XyZ"}


def is_readable(sock):
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(0))


class Client:
    """One keep-alive connection to each server, opened again after an error, as all libraries do."""

    def __init__(self, servers, timeout_s):
        self.servers, self.timeout_s, self.open = servers, timeout_s, {}

    def request(self, number, method, path, body=None, headers=None):
        server = self.servers[number % len(self.servers)]
        connection = self.open.pop(server, None)
        # A server that exited has closed the connection. Like HTTP libraries, check this before
        # reusing it.
        if connection is None or is_readable(connection.sock):
            address = urllib.parse.urlsplit(server).netloc
            connection = http.client.HTTPConnection(address, timeout=self.timeout_s)
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        content = response.read()
        if not response.will_close:
            self.open[server] = connection
        return response.status, content


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("servers", nargs="+")
    parser.add_argument("--clients", type=int, default=20)
    parser.add_argument("--requests", type=int, default=200, help="requests per client")
    parser.add_argument("--covers", type=pathlib.Path, help="a directory of photos")
    parser.add_argument("--seconds", type=float, default=1e9, help="start no request after this")
    parser.add_argument("--timeout", type=float, default=60)
    parser.add_argument("--failed-max", type=float, default=0)
    options = parser.parse_args()
    covers = sorted(options.covers.iterdir()) if options.covers else []
    covers = [(path.name, path.read_bytes()) for path in covers]
    outcomes, times, lock = collections.Counter(), [], threading.Lock()
    started = time.monotonic()

    def run(client_number):
        client = Client(options.servers, options.timeout)
        for number in range(options.requests):
            if time.monotonic() - started > options.seconds:
                return
            turn, sent = client_number + number, time.monotonic()
            try:
                if covers:
                    fields = {"file": ("note.txt", b"x" * 1000), "cover": covers[turn % len(covers)]}
                else:
                    status, image = client.request(turn, "GET", f"/api/dataset/{turn % 50}")
                    if status != 200:
                        raise ValueError(f"dataset: {status} {image[:200]!r}")
                    fields = {"file": ("image.png", image)}
                status, response = client.request(turn, "POST", "/api/embed", *form(fields))
                outcome = "ok" if status == 200 else f"{status}: {response[:200]!r}"
            except (OSError, http.client.HTTPException, ValueError) as error:
                outcome = f"{type(error).__name__}: {error}"
            with lock:
                outcomes[outcome] += 1
                times.append(time.monotonic() - sent)

    clients = [threading.Thread(target=run, args=[number]) for number in range(options.clients)]
    for client in clients:
        client.start()
    for client in clients:
        client.join()
    elapsed, total, times = time.monotonic() - started, sum(outcomes.values()), sorted(times)
    failed = total - outcomes["ok"]
    print(json.dumps({
        "requests": total, "failed": failed, "failed_percent": round(100 * failed / total, 3),
        "per_second": round(outcomes["ok"] / elapsed, 1), "median_s": round(times[total // 2], 3),
        "p95_s": round(times[total * 95 // 100], 3), "worst_s": round(times[-1], 3),
        "outcomes": outcomes.most_common(8),
    }))
    return int(100 * failed / total > options.failed_max)


if __name__ == "__main__":
    raise SystemExit(main())
