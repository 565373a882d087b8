#!/usr/bin/env python3
"""Extracts the secret from a stego image. Written only from docs/format.md.

    pip install numpy pypng pycryptodome argon2-cffi
    python3 docs/read_stego.py image.png [PASSPHRASE_FILE] > secret

The image is a PNG or a JPEG. The whole file is the passphrase. It cannot read a robust
secret; the reader for browsers (hide.md) can. This script shares
no code with stegcluster. It checks that the document is complete. It reads plain payloads and all
methods of keyed ones, and exits with 1 if there is no payload.
"""

import hashlib
import hmac
import struct
import sys
import unicodedata
import zlib

import argon2.low_level
import numpy as np
import png
from Crypto.Cipher import ChaCha20, ChaCha20_Poly1305

from read_jpeg import ZIGZAG, Jpeg

MAGIC = bytes.fromhex("d353679c")
HEAD = 48
TAG = 16
LANES = 32
# format.md, "The code".
COLUMNS = [0x81 | (i * 27 + 50) % 64 << 1 for i in range(64)]


class Image:
    def __init__(self, path):
        width, height, rows, info = png.Reader(filename=path).asDirect()
        planes = info["planes"]
        samples = np.vstack([np.asarray(row, dtype=np.uint16) for row in rows])
        samples = samples.reshape(height, width, planes)
        self.width, self.height = width, height
        self.colours = planes if planes in (1, 3) else planes - 1
        self.sample_bytes = 2 if info["bitdepth"] == 16 else 1
        # Carriers in order: rows, pixels, colours; without alpha.
        self.carriers = samples[:, :, : self.colours].reshape(-1)

    def salt_carriers(self):
        return min(256, self.width * self.height // 8) * self.colours

    def salt(self):
        samples = self.carriers[: self.salt_carriers()]
        samples = samples.astype(">u2" if self.sample_bytes == 2 else "u1").tobytes()
        shape = struct.pack(">IIBB", self.width, self.height, self.colours, self.sample_bytes)
        return hashlib.sha256(b"stegcluster/2/salt" + shape + samples).digest()[:16]


class JpegImage(Jpeg):
    def salt(self):
        sizes = struct.pack(">2H64H", self.width, self.height, *self.steps)
        # Two coefficients of each block never carry bits.
        values = self.blocks[:, :, [0, 48]].astype(">i2").tobytes()
        return hashlib.sha256(b"stegcluster/2/jpeg salt" + sizes + values).digest()[:16]

    def region(self):
        return self.blocks[:, :, ZIGZAG[1:21]].reshape(-1)


def sequential(carriers, bits, size):
    """Reads `size` bytes from the low `bits` bits of consecutive carriers, MSB first."""
    count = -(-size * 8 // bits)
    if count > len(carriers):
        return None
    low = carriers[:count, None] >> np.arange(bits - 1, -1, -1, dtype=np.uint16) & 1
    return np.packbits(low.reshape(-1).astype(np.uint8))[:size].tobytes()


def unpack(packed, compressed, named):
    secret = zlib.decompress(packed, wbits=-15) if compressed else packed
    return secret[1 + secret[0] :] if named else secret


def digest(data):
    return b"hmac-sha256:" + hmac.new(b"stegcluster/3/key file", data, "sha256").hexdigest().encode()


def normalise(data):
    try:
        text = data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8")
    except UnicodeDecodeError:
        return digest(data)
    lines = text.replace("\r\n", "\n").replace("\r", "\n").replace("\ufeff", "")
    data = (unicodedata.normalize("NFKC", lines).strip("\n") or text).encode()
    return data if len(data) <= 1024 else digest(data)


def stretch(passphrase, salt, size):
    return argon2.low_level.hash_secret_raw(
        passphrase, salt, time_cost=2, memory_cost=19456, parallelism=1, hash_len=size,
        type=argon2.low_level.Type.ID, version=0x13,
    )


def decrypt(key, nonce, associated, text, tag):
    cipher = ChaCha20_Poly1305.new(key=key, nonce=nonce)
    cipher.update(associated)
    try:
        return cipher.decrypt_and_verify(text, tag)
    except ValueError:
        return None


def plain(image):
    header = sequential(image.carriers, 1, 16)
    if header is None or header[:4] != MAGIC:
        return None
    version, flags, method, bits, size, checksum = struct.unpack(">BBBBII", header[4:])
    if version != 1:
        sys.exit(f"version {version} is not known")
    if method != 1 or flags > 3 or not 1 <= bits <= 4:
        return None
    body = sequential(image.carriers[128:], bits, size)
    if body is None or zlib.crc32(header[:12] + body) != checksum:
        return None
    return unpack(body, flags & 1, flags & 2)


class Keys:
    def __init__(self, image, passphrase):
        if passphrase is None:
            self.master = hashlib.sha256(b"stegcluster/2/open").digest()
        else:
            self.master = stretch(passphrase, image.salt(), 32)

    def key(self, label, context=b""):
        info = b"stegcluster/2/" + label + context
        return hmac.new(self.master, info + b"\x01", hashlib.sha256).digest()

    def descriptor(self, head, method):
        """Returns flags, bits and body size, or None if the head is not authentic."""
        nonce = head[:24]
        descriptor = decrypt(self.key(b"head", nonce), nonce, b"", head[24:32], head[32:])
        if descriptor is None:
            return None
        version, flags, method_id, bits, size = struct.unpack(">BBBBI", descriptor)
        if version != 2:
            sys.exit(f"version {version} is not known")
        return (flags, bits, size) if method_id == method and flags <= 3 else None

    def secret(self, head, flags, body):
        nonce = head[:24]
        packed = decrypt(self.key(b"body", nonce), nonce, head, body[:-TAG], body[-TAG:])
        return None if packed is None else unpack(packed, flags & 1, flags & 2)


def keystream(key, count):
    """Returns the first `count` words of the ChaCha20 keystream."""
    stream = ChaCha20.new(key=key, nonce=bytes(12)).encrypt(bytes(4 * count))
    return np.frombuffer(stream, dtype="<u4").astype(np.uint64)


def lsb(region, keys):
    head = sequential(region, 1, HEAD)
    descriptor = head and keys.descriptor(head, 1)
    if not descriptor:
        return None
    flags, bits, size = descriptor
    body = sequential(region[HEAD * 8 :], bits, size)
    return body and keys.secret(head, flags, body)


def sites(key, carriers, count):
    """Draws one carrier from each of `count` strata."""
    begin = np.arange(count + 1, dtype=np.uint64) * np.uint64(carriers) // np.uint64(count)
    draw = keystream(key, count) >> np.uint64(1)
    return (begin[:-1] + (draw * (begin[1:] - begin[:-1]) >> np.uint64(31))).astype(np.int64)


def spread(region, keys):
    if len(region) < HEAD * 8:
        return None
    head_sites = sites(keys.key(b"spread head"), len(region), HEAD * 8)
    head = np.packbits((region[head_sites] & 1).astype(np.uint8)).tobytes()
    descriptor = keys.descriptor(head, 2)
    if not descriptor:
        return None
    flags, _, size = descriptor
    others = np.delete(np.arange(len(region)), head_sites)
    if size * 8 > len(others):
        return None
    body = others[sites(keys.key(b"spread body", head[:24]), len(others), size * 8)]
    body = np.packbits((region[body] & 1).astype(np.uint8)).tobytes()
    return keys.secret(head, flags, body)


def draw_cells(cells, done, key, count):
    """Runs `count` more Fisher-Yates steps. Returns the cells and their rotations."""
    words = keystream(key, 2 * count).tolist()
    rotations = []
    for step in range(count):
        at = done + step
        chosen = at + (words[2 * step] * (len(cells) - at) >> 32)
        cells[at], cells[chosen] = cells[chosen], cells[at]
        rotations.append(words[2 * step + 1] % LANES)
    return np.array(cells[done : done + count]), np.array(rotations)


def syndrome(region, cells, rotations, widths):
    """Returns four bytes per row. The state is reset after each group of rows."""
    lane = np.arange(LANES)
    low = region[cells[:, None] * LANES + (lane + rotations[:, None]) % LANES] & 1
    rows, groups = len(widths), -(-len(widths) // 128)
    ends = {(group + 1) * rows // groups for group in range(groups)}
    state, at, words = np.zeros(LANES, dtype=np.uint8), 0, []
    for row, width in enumerate(widths, 1):
        for column in range(width):
            state ^= (low[at + column] * COLUMNS[column % 64]).astype(np.uint8)
        at += width
        words.append(np.packbits(state & 1).tobytes())
        state = np.zeros(LANES, dtype=np.uint8) if row in ends else state >> 1
    return b"".join(words)


def adaptive(region, keys, method=3):
    cells = list(range(len(region) // LANES))
    width = min(max(len(cells) // 96, 2), 32)
    if len(cells) < 12 * width:
        return None
    drawn = draw_cells(cells, 0, keys.key(b"adaptive head"), 12 * width)
    head = syndrome(region, *drawn, [width] * 12)
    descriptor = keys.descriptor(head, method)
    if not descriptor:
        return None
    flags, _, size = descriptor
    rows, left = -(-size // 4), len(cells) - 12 * width
    if rows > left // 2:
        return None
    widths = [(row + 1) * left // rows - row * left // rows for row in range(rows)]
    drawn = draw_cells(cells, 12 * width, keys.key(b"adaptive body", head[:24]), left)
    return keys.secret(head, flags, syndrome(region, *drawn, widths)[:size])


def extract(path, passphrase):
    with open(path, "rb") as file:
        data = file.read()
    if data.startswith(b"\xff\xd8"):
        image = JpegImage(data)
        return adaptive(image.region(), Keys(image, passphrase), method=4)
    image = Image(path)
    secret = plain(image) if passphrase is None else None
    if secret is not None:
        return secret
    keys = Keys(image, passphrase)
    region = image.carriers[image.salt_carriers() :]
    for method in (lsb, spread, adaptive):
        secret = method(region, keys)
        if secret is not None:
            return secret
    return None


def main():
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    passphrase = None
    if len(sys.argv) == 3:
        with open(sys.argv[2], "rb") as file:
            passphrase = normalise(file.read())
    secret = extract(sys.argv[1], passphrase)
    if secret is None:
        sys.exit("no payload found")
    sys.stdout.buffer.write(secret)


if __name__ == "__main__":
    main()
