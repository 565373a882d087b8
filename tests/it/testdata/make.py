#!/usr/bin/env python3
"""Makes the stego images in this directory. Needs Pillow, and version 0.1.0 of the binary.

    tests/it/testdata/make.py path/to/stegcluster-0.1.0
"""

import pathlib
import subprocess
import sys
import tempfile

from PIL import Image

HERE = pathlib.Path(__file__).parent
KEYS = {
    "first-line.png": "-----BEGIN KEY-----\nbWluZQ==\n-----END KEY-----\n",
    "byte-order-mark.jpg": "\ufeffopen sesame\r\n",
    "decomposed.png": "cafe\u0301\n",
    "compatibility.png": "5 \u00b5m\n",
}

photo = Image.open(HERE / "../../../assets/astronaut.png").convert("L")
with tempfile.TemporaryDirectory() as directory:
    for name, key in KEYS.items():
        cover = pathlib.Path(directory, name)
        photo.resize((128, 128) if name.endswith(".jpg") else (56, 56)).save(cover)
        key_file = pathlib.Path(directory, "key")
        key_file.write_bytes(key.encode())
        flags = ["--cover", cover, "--passphrase-file", key_file, "--id", "fixture", "--out", HERE / name]
        subprocess.run([sys.argv[1], "embed", "--offline", "--force", "-", *flags], input=b"from 0.1.0", check=True)
