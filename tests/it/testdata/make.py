#!/usr/bin/env python3
"""Makes the stego images in this directory. Needs Pillow, and version 0.1.0 or 0.2.0 of the binary.

tests/it/testdata/make.py path/to/stegcluster
"""

import pathlib
import subprocess
import sys
import tempfile

from PIL import Image

HERE = pathlib.Path(__file__).resolve().parent
BINARY = pathlib.Path(sys.argv[1]).resolve()
VERSION = subprocess.check_output([BINARY, "--version"], text=True).split()[1]
KEYS = {
    "0.1.0": {
        "first-line.png": b"-----BEGIN KEY-----\nbWluZQ==\n-----END KEY-----\n",
        "byte-order-mark.jpg": "\ufeffopen sesame\r\n".encode(),
        "decomposed.png": "cafe\u0301\n".encode(),
        "compatibility.png": "5 \u00b5m\n".encode(),
    },
    "0.2.0": {
        "binary-key.png": b"\x80\x81\x82",
        "binary-key-robust.jpg": b"\x80\x81\x82",
        "long-key.png": b"line\n" * 1000,
    },
}
PHOTO = Image.open(HERE / "../../../assets/astronaut.png").convert("L")


def embed(work, name, side, *arguments):
    PHOTO.resize((side, side)).save(work / name)
    flags = ["--offline", "--force", "--cover", name, "--id", "fixture", "--out", HERE / name]
    subprocess.run([BINARY, "embed", *arguments, *flags], input=f"from {VERSION}".encode(), cwd=work, check=True)


with tempfile.TemporaryDirectory() as directory:
    work = pathlib.Path(directory)
    for name, key in KEYS[VERSION].items():
        (work / "key").write_bytes(key)
        if "robust" in name:
            embed(work, name, 320, "-", "--passphrase-file", "key", "--robust")
        else:
            embed(work, name, 128 if name.endswith(".jpg") else 56, "-", "--passphrase-file", "key")
    if VERSION == "0.2.0":
        (work / "bin").mkdir()
        (work / "bin/ls").touch(mode=0o755)
        embed(work, "directory.png", 56, "bin")
