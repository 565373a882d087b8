"""Marks and traces over HTTP."""

import base64
import contextlib
import dataclasses
import http.client
import json
import pathlib
import time

import images

BOUNDARY = b"8c1f0b6e5d7a4392b0f4e6a1c3d59727"
BUSY = (429, 503)
ATTEMPTS_MAX = 5
# The recipients of each photo. Forgers try to frame the last one.
RECIPIENTS = [f"r{number}" for number in range(11)] + ["bob"]


class MarkError(Exception):
    """The node made no copy. The message has its response."""


@dataclasses.dataclass(frozen=True)
class Copy:
    record: str
    watermark_id: int
    path: pathlib.Path

    def image(self):
        return images.load(self.path)


class Client:
    """One keep-alive connection. It saves marked copies beside the node's data directory."""

    def __init__(self, port, directory, authorization):
        self.port, self.directory, self.authorization = port, directory, authorization
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=300)

    @classmethod
    def of(cls, node):
        return cls(node.http_port, pathlib.Path(node.data_dir).parent, node.admin_headers())

    def __reduce__(self):
        """Gives a worker process its own connection."""
        return Client, (self.port, self.directory, self.authorization)

    def post(self, path, fields):
        """Posts a form of (name, bytes or text). Returns the status and the JSON body. Status 0 means no response."""
        parts = []
        for name, value in fields:
            file_name, value = ("", value.encode()) if isinstance(value, str) else ('; filename="image"', value)
            parts += [b"--", BOUNDARY, f'\r\nContent-Disposition: form-data; name="{name}"{file_name}\r\n\r\n'.encode()]
            parts += [value, b"\r\n"]
        body = b"".join([*parts, b"--", BOUNDARY, b"--\r\n"])
        headers = {"Content-Type": b"multipart/form-data; boundary=" + BOUNDARY, "Accept": "application/json"}
        headers.update(self.authorization)
        for attempt in range(ATTEMPTS_MAX):
            time.sleep(0.2 * attempt)
            try:
                # A node that rejects a request may respond and hang up before it has read the body.
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                    self.connection.request("POST", path, body, headers)
                response = self.connection.getresponse()
                result = response.status, json.loads(response.read())
            except (OSError, http.client.HTTPException) as error:
                self.connection.close()
                result = 0, {"error": repr(error)}
            if result[0] not in (0, *BUSY):
                break
        return result

    def mark(self, file, recipient):
        status, body = self.post("/api/v1/mark", [("file", file), ("for", recipient)])
        if status != 200:
            raise MarkError(f"cannot mark a copy for {recipient}: {status} {body}")
        file, record = base64.b64decode(body["image_b64"]), body["record"]
        path = self.directory / f"{recipient}-{record['id']}{images.extension_of(file)}"
        path.write_bytes(file)
        return Copy(record["id"], int(record["mark"]["id"], 16), path)

    def distribute(self, original, recipients=RECIPIENTS):
        """Marks the file at this path for each recipient."""
        file = original.read_bytes()
        return [self.mark(file, recipient) for recipient in recipients]

    def trace(self, file, originals=(), is_blind=False):
        fields = [("file", file), *(("original", path.read_bytes()) for path in originals)]
        return self.post(f"/api/v1/trace?blind={str(is_blind).lower()}", fields)


def named(response):
    """Returns the records that a trace response names, in its order."""
    return response["records"] if response.get("match") in ("exact", "mark") else []
