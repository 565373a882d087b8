"""Measures the time from a fault to the first acknowledged write, for links.py. Begin with `Probe`."""

import asyncio
import json
import resource
import time

WRITE_EVERY_S = 0.005
LEAD_IN_S = 0.05
# Limit on in-flight writes per node. Without a leader, etcd fails a write only after its
# own timeout of 7 s, so this must be enough for the writes of 7 s.
IN_FLIGHT_MAX = 2000
FAILOVER_MAX_S = 30.0


class Connections:
    """Keep-alive HTTP/1.1 connections to one port."""

    def __init__(self, port, host):
        self.port = port
        self.host = host
        self.idle = []

    async def post(self, path, body):
        """Like `request`, but sends and returns JSON."""
        return json.loads(await self.request("POST", path, json.dumps(body).encode()))

    async def request(self, method, path, data=b"", header_lines=()):
        """Returns the body of the response. Raises an error if there is none or if it is not a 200."""
        pair = await self._take()
        reader, writer = pair
        try:
            lines = [f"{method} {path} HTTP/1.1", f"Host: {self.host}", f"Content-Length: {len(data)}", *header_lines]
            head = "\r\n".join(lines) + "\r\n\r\n"
            writer.write(head.encode() + data)
            response = await self._read(reader)
        except BaseException:
            writer.close()
            raise
        self.idle.append(pair)
        return response

    async def _take(self):
        """Returns an idle connection that the server has not closed, or a new one."""
        while self.idle:
            reader, writer = self.idle.pop()
            if not (reader.at_eof() or writer.is_closing()):
                return reader, writer
            writer.close()
        return await self._open()

    async def _open(self):
        return await asyncio.open_connection(self.host, self.port)

    @staticmethod
    async def _read(reader):
        head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        lines = head.split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines[1:] if ": " in line)
        if "content-length" in headers:
            body = await reader.readexactly(int(headers["content-length"]))
        else:
            body = b""
            while size := int(await reader.readline(), 16):
                body += await reader.readexactly(size)
                await reader.readexactly(2)
            await reader.readexactly(2)
        if " 200 " not in lines[0]:
            raise OSError(f"{lines[0]}: {body[:100]!r}")
        return body


def raise_file_limit():
    """Allows a connection for each waiting write."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


class Probe:
    """Sends writes to the surviving nodes, and records when each was sent and acknowledged."""

    def __init__(self, survivors):
        """`survivors` has an async function for each node, which writes once or raises an error."""
        self.survivors = survivors
        self.acks = []
        self.on_ack = asyncio.Event()
        self.writes = set()

    async def _write(self, write):
        sent = time.monotonic()
        try:
            await write()
        except (OSError, EOFError, ValueError):
            return
        self.acks.append((sent, time.monotonic()))
        self.on_ack.set()

    async def _pace(self, write):
        waiting = set()
        due = time.monotonic()
        while True:
            if len(waiting) < IN_FLIGHT_MAX:
                task = asyncio.create_task(self._write(write))
                for group in (waiting, self.writes):
                    group.add(task)
                    task.add_done_callback(group.discard)
            due = max(due + WRITE_EVERY_S, time.monotonic())
            await asyncio.sleep(due - time.monotonic())

    async def first_ack_after(self, fault):
        """Returns the milliseconds from the fault to the first acknowledgement, or None if there
        was none."""
        pacing = [asyncio.create_task(self._pace(write)) for write in self.survivors]
        try:
            await asyncio.sleep(LEAD_IN_S)
            at = fault()
            deadline = at + FAILOVER_MAX_S
            while time.monotonic() < deadline:
                after = [acked for sent, acked in self.acks if sent >= at]
                if after:
                    return (min(after) - at) * 1e3
                self.on_ack.clear()
                try:
                    await asyncio.wait_for(self.on_ack.wait(), 0.1)
                except asyncio.TimeoutError:
                    pass
            return None
        finally:
            for task in pacing:
                task.cancel()
            await asyncio.gather(*pacing, return_exceptions=True)
            late = list(self.writes)
            for task in late:
                task.cancel()
            await asyncio.gather(*late, return_exceptions=True)
