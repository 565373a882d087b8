#!/usr/bin/env python3
"""Builds the reader: one HTML file that extracts a secret in a browser. `make reader` calls this.

packaging/scripts/reader.py TARGET_DIR      writes TARGET_DIR/stegcluster-reader.html; run in the repository

It needs Rust's standard library for WebAssembly, which with-target.sh installs.
"""

import base64
import gzip
import hashlib
import html
import json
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
# Mail programs and messengers must carry the file without trouble.
BYTES_MAX = 2_000_000
# Rust's standard library for this target links it.
WASI_LIBC = ("wasi-libc: Apache-2.0; https://github.com/WebAssembly/wasi-libc", "LICENSE")


def output(*command):
    return subprocess.check_output(command, text=True).strip()


def compile_module(target_dir):
    """Returns the WebAssembly module."""
    flags = ["-Ctarget-feature=+simd128", f"--remap-path-prefix={os.getcwd()}=/stegcluster",
             f"--remap-path-prefix={CARGO_HOME}=/cargo"]
    command = ["packaging/scripts/with-target.sh", TARGET, "cargo", "build", "--locked", "--package", PACKAGE]
    command += ["--profile", "reader", "--target", TARGET, "--target-dir", target_dir]
    subprocess.run(command, env={**os.environ, "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags)}, check=True)
    return (target_dir / TARGET / f"reader/{PACKAGE}.wasm").read_bytes()


def hash_source(text):
    """Returns the source expression that allows exactly this inline script or style."""
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


def assemble(module, version):
    names = ("main.js", "style.css", "worker.js", "index.html")
    script, style, worker, page = ((PAGE / name).read_text("utf-8") for name in names)
    policy = [
        "default-src 'none'",
        f"script-src {hash_source(script)} 'wasm-unsafe-eval'",
        f"style-src {hash_source(style)}",
        # The worker inherits this policy. The only image is the empty icon, which stops a request
        # for one.
        "worker-src blob:",
        "img-src data:",
        "base-uri 'none'",
        "form-action 'none'",
    ]
    parts = {
        "policy": "; ".join(policy),
        "style": style,
        "script": script,
        "worker": worker,
        "module": base64.b64encode(gzip.compress(module, mtime=0)).decode(),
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
    page = assemble(compile_module(target_dir / "reader"), versions[PACKAGE])
    if len(page) > BYTES_MAX:
        sys.exit(f"the reader has {len(page)} bytes, more than the {BYTES_MAX} allowed")
    path = target_dir / f"{PACKAGE}.html"
    # A newer file would make Cargo compile the binary again.
    if not path.exists() or path.read_bytes() != page:
        path.write_bytes(page)
    print(f"{path}: {len(page)} bytes")


main()
