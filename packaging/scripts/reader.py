#!/usr/bin/env python3
"""Builds the reader: one HTML file that hides and extracts a secret in a browser. `make reader` calls this.

packaging/scripts/reader.py TARGET_DIR      writes TARGET_DIR/stegcluster-reader.html; run in the repository

It needs Rust's standard library for WebAssembly, which with-target.sh installs.
"""

import base64
import gzip
import hashlib
import html
import json
import lzma
import os
import pathlib
import re
import subprocess
import sys

import notices

PACKAGE = "stegcluster-reader"
TARGET = "wasm32-wasip1"
PAGE = pathlib.Path("src/reader/page")
CARGO_HOME = os.environ.get("CARGO_HOME", os.path.expanduser("~/.cargo"))
IMPORT = re.compile(r'(?m)^import \{.*\} from "(.+)";$')
# Mail programs and messengers must carry the file without trouble.
BYTES_MAX = 2_000_000
# WebAssembly is not aligned, so the position in the stream (`pb`) predicts nothing.
LZMA = {"id": lzma.FILTER_LZMA1, "preset": 6 | lzma.PRESET_EXTREME, "pb": 0}
# Rust's standard library for this target links it.
WASI_LIBC = ("wasi-libc: Apache-2.0; https://github.com/WebAssembly/wasi-libc", "LICENSE")


def output(*command):
    return subprocess.check_output(command, text=True).strip()


def compile_modules(target_dir):
    """Returns two WebAssembly modules: the reader's program, and the one that unpacks it."""
    flags = ["-Ctarget-feature=+simd128", f"--remap-path-prefix={os.getcwd()}=/stegcluster",
             f"--remap-path-prefix={CARGO_HOME}=/cargo"]
    command = ["packaging/scripts/with-target.sh", TARGET, "cargo", "build", "--locked", "--package", PACKAGE]
    command += ["--profile", "reader", "--target", TARGET, "--target-dir", target_dir]
    subprocess.run(command, env={**os.environ, "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags)}, check=True)
    return [(target_dir / TARGET / f"reader/{name}.wasm").read_bytes() for name in (PACKAGE, f"{PACKAGE}-unpack")]


def hash_source(text):
    """Returns the source expression that allows exactly this inline script or style."""
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


def bundle(path):
    """Returns the script at `path` after the modules that it imports, as one module. It must import
    each of those itself, and before any that needs it."""
    script = path.read_text("utf-8")
    imported = [(path.parent / name).read_text("utf-8") for name in IMPORT.findall(script)]
    return re.sub(r"(?m)^export ", "", IMPORT.sub("", "\n".join([*imported, script])))


def assemble(module, unpacker, version):
    script = bundle(PAGE / "main.js")
    style, worker, page = ((PAGE / name).read_text("utf-8") for name in ("style.css", "worker.js", "index.html"))
    policy = [
        "default-src 'none'",
        f"script-src {hash_source(script)} 'wasm-unsafe-eval'",
        f"style-src {hash_source(style)}",
        # The worker inherits this policy. The images are the result, and the empty icon, which stops
        # a request for one.
        "worker-src blob:",
        "img-src blob: data:",
        "base-uri 'none'",
        "form-action 'none'",
    ]
    parts = {
        "policy": "; ".join(policy),
        "style": style,
        "script": script,
        "worker": worker,
        "unpacker": base64.b64encode(gzip.compress(unpacker, mtime=0)).decode(),
        "module": base64.b64encode(lzma.compress(module, lzma.FORMAT_ALONE, filters=[LZMA])).decode(),
        "version": version,
        "notices": html.escape(notices.text(notices.linked(TARGET, PACKAGE), [WASI_LIBC])),
    }
    return re.sub(r"\{\{(\w+)\}\}", lambda match: parts[match[1]], page).encode()


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    target_dir = pathlib.Path(sys.argv[1]).resolve()
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", TARGET))
    versions = {package["name"]: package["version"] for package in metadata["packages"]}
    # Another toolchain may build the rest, so this has a directory of its own.
    page = assemble(*compile_modules(target_dir / "reader"), versions[PACKAGE])
    if len(page) > BYTES_MAX:
        sys.exit(f"the reader has {len(page)} bytes, more than the {BYTES_MAX} allowed")
    path = target_dir / f"{PACKAGE}.html"
    # A newer file would make Cargo compile the binary again.
    if not path.exists() or path.read_bytes() != page:
        path.write_bytes(page)
    print(f"{path}: {len(page)} bytes")


main()
