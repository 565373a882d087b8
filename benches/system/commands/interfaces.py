"""Sends the same requests through the command line, through HTTP and to the reader. The callers check the results."""

import base64
import contextlib
import dataclasses
import functools
import itertools
import json
import lzma
import os
import pathlib
import re
from typing import Any

import nodes
from timing import Argument, Output, Timing, require, timed

PASSPHRASE = b"ladder violet oyster mango quartz"
NO_MATCH_EXIT_CODE = 3
SEED_BYTES = 32


@dataclasses.dataclass(frozen=True)
class Method:
    """How to embed. `name` is the value of `--method`."""

    name: str
    is_robust: bool = False

    @property
    def extension(self) -> str:
        return "jpg" if self.name == "jpeg" else "png"


@dataclasses.dataclass(frozen=True)
class Trace:
    leak: pathlib.Path
    is_blind: bool = False
    original: pathlib.Path | None = None
    has_match: bool = True


class Workspace:
    """A directory for results, and a node that starts when it is first needed."""

    def __init__(self, binary: str, directory: pathlib.Path):
        self.binary = binary
        self.directory = directory
        self.stack = contextlib.ExitStack()
        self.numbers = itertools.count()
        self.running_node: nodes.Node | None = None
        directory.mkdir(parents=True)
        self.passphrase = self.write("txt", PASSPHRASE)

    def new_path(self, extension: str) -> pathlib.Path:
        return self.directory / f"{next(self.numbers)}.{extension}"

    def write(self, extension: str, content: bytes) -> pathlib.Path:
        path = self.new_path(extension)
        path.write_bytes(content)
        return path

    @property
    def node(self) -> nodes.Node:
        if self.running_node is None:
            self.running_node = self.stack.enter_context(nodes.single_node(self.binary))
        return self.running_node

    def close(self) -> None:
        """Stops the node. The next request gets a new one, with an empty ledger and empty caches."""
        self.stack.close()
        self.running_node = None

    def offline(self, *arguments: Argument) -> Output:
        """Times a command that needs no node."""
        return timed(self.binary, *arguments)

    def command(self, *arguments: Argument, exit_code: int = 0) -> Output:
        node = self.node
        server = f"--servers=127.0.0.1:{node.http_port}"
        return timed(self.binary, *arguments, server, node=node, env=node.environment(), exit_code=exit_code)

    def curl(self, path: str, *arguments: Argument) -> Output:
        node = self.node
        token = self.write("txt", f"Authorization: {node.admin_headers()['Authorization']}".encode())
        curl = ["curl", "--disable", "-sS", "--noproxy", "*", "--fail-with-body", "-H", f"@{token}"]
        return timed(*curl, *arguments, node.url + path, node=node)

    def get(self, path: str) -> Any:
        """Returns the node's JSON, for a check."""
        status, body = nodes.fetch(self.node.url + path, headers=self.node.admin_headers())
        require(status == 200, f"{path}: {status} {body[:300]!r}")
        return json.loads(body)


class CommandLine:
    name = "command"

    def __init__(self, workspace: Workspace):
        self.workspace = workspace

    def mark(self, original: pathlib.Path, recipient: str, copy: pathlib.Path, wants_existing: bool = False) -> Timing:
        directory = self.workspace.new_path("copies")
        flags = [] if wants_existing else ["--force"]
        output = self.workspace.command("mark", original, *flags, f"--for={recipient}", f"--out={directory}/")
        next(directory.iterdir()).rename(copy)
        return output.timing

    def trace(self, trace: Trace, *flags: str) -> Output:
        if trace.is_blind:
            flags += ("--blind",)
        if trace.original:
            flags += (f"--original={trace.original}",)
        exit_code = 0 if trace.has_match else NO_MATCH_EXIT_CODE
        return self.workspace.command("trace", trace.leak, "--json", *flags, exit_code=exit_code)

    def report(self, trace: Trace, page: pathlib.Path) -> Timing:
        return self.trace(trace, f"--report={page}").timing

    def embed(self, method: Method, cover: pathlib.Path | None, secret: pathlib.Path, stego: pathlib.Path) -> Timing:
        flags = ["--robust" if method.is_robust else f"--method={method.name}", f"--out={stego}"]
        if cover:
            flags.append(f"--cover={cover}")
        return self.workspace.offline("embed", secret, "--passphrase-file", self.workspace.passphrase, *flags).timing

    def extract(self, stego: pathlib.Path, secret: pathlib.Path) -> Timing:
        passphrase = self.workspace.passphrase
        return self.workspace.offline("extract", stego, "--passphrase-file", passphrase, "--out", secret).timing

    def capacity(self, cover: pathlib.Path, is_robust: bool) -> Output:
        return self.workspace.offline("capacity", cover, "--json", *(["--robust"] if is_robust else []))


class Http:
    name = "HTTP"

    def __init__(self, workspace: Workspace):
        self.workspace = workspace

    def post(
        self, route: str, fields: dict[str, Argument | None], result: pathlib.Path | None = None, *curl_flags: str
    ) -> Output:
        """Posts a form. With `result`, it saves the raw file there, and otherwise the output is JSON."""
        flags: list[Argument] = ["-H", "Accept: application/octet-stream", "-o", result] if result else []
        for name, value in fields.items():
            if value is not None:
                flags += ["-F", f'{name}=@"{value}"' if isinstance(value, pathlib.Path) else f"{name}={value}"]
        return self.workspace.curl(f"/api/v1/{route}", *flags, *curl_flags)

    def mark(self, original: pathlib.Path, recipient: str, copy: pathlib.Path, wants_existing: bool = False) -> Timing:
        header = f"X-Existing-Copy: {json.dumps(wants_existing)}"
        return self.post("mark", {"file": original, "for": recipient}, copy, "-H", header).timing

    def trace(self, trace: Trace) -> Output:
        return self.post(f"trace?blind={json.dumps(trace.is_blind)}", {"file": trace.leak, "original": trace.original})

    def report(self, trace: Trace, page: pathlib.Path) -> Timing:
        return self.post("report", {"file": trace.leak, "original": trace.original}, page).timing

    def embed(self, method: Method, cover: pathlib.Path | None, secret: pathlib.Path, stego: pathlib.Path) -> Timing:
        # A node caches covers, so each embed gets a new node.
        self.workspace.close()
        choice = {"robust": "true"} if method.is_robust else {"method": method.name}
        fields = {"file": secret, "cover": cover, "passphrase": self.workspace.passphrase, **choice}
        return self.post("embed", fields, stego).timing

    def extract(self, stego: pathlib.Path, secret: pathlib.Path) -> Timing:
        return self.post("extract", {"file": stego, "passphrase": self.workspace.passphrase}, secret).timing

    def capacity(self, cover: pathlib.Path, is_robust: bool) -> Output:
        self.workspace.close()
        return self.post("capacity", {"cover": cover, "robust": json.dumps(is_robust)})


class Reader:
    """Runs each request in a new Node.js, which compiles the program as a browser does for its first request."""

    name = "reader"

    def __init__(self, workspace: Workspace):
        self.workspace = workspace

    @functools.cached_property
    def program(self) -> list[pathlib.Path]:
        """Returns the worker's script and the WebAssembly module, which packaging/scripts/reader.py has packed."""
        page = self.workspace.offline("reader", "--out", "-").stdout
        scripts = dict(re.findall(rb'<script id="(\w+)"[^>]*>(.*?)</script>', page, re.DOTALL))
        module = lzma.decompress(base64.b64decode(scripts[b"module"]))
        return [self.workspace.write("js", scripts[b"worker"]), self.workspace.write("wasm", module)]

    def run(self, request: object, files: list[pathlib.Path], result: pathlib.Path) -> Timing:
        script = pathlib.Path(__file__).with_name("reader.mjs")
        output = timed("node", script, *self.program, json.dumps(request), result, *files, self.workspace.passphrase)
        require("failure" not in json.loads(output.stdout), f"the reader failed: {output.stdout.decode()}")
        return output.timing

    def embed(self, method: Method, cover: pathlib.Path | None, secret: pathlib.Path, stego: pathlib.Path) -> Timing:
        assert cover, "the reader has no default cover"
        options = {
            "name": secret.name,
            "robust": method.is_robust,
            "method": None if method.is_robust else method.name,
            "is_decoded": False,
            "seed": list(os.urandom(SEED_BYTES)),
        }
        return self.run({"embed": options}, [cover, secret], stego)

    def extract(self, stego: pathlib.Path, secret: pathlib.Path) -> Timing:
        return self.run({"extract": {"image_name": stego.name}}, [stego], secret)
