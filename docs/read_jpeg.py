"""Reads the luma DCT coefficients of a baseline or progressive JPEG, without decoding it to
pixels. `read_stego.py` needs it. ITU-T T.81 describes the format.

A JPEG consists of blocks of 8 x 8 samples, each stored as 64 coefficients. Here coefficient `i` of
a block has the vertical frequency `i // 8` and the horizontal frequency `i % 8`.
"""

import re
import struct

import numpy as np


def diagonal(i):
    row, column = divmod(i, 8)
    return row + column, row if (row + column) % 2 else column


# The order of the coefficients in a file: by diagonals, which go down and up in turn.
ZIGZAG = sorted(range(64), key=diagonal)


class Jpeg:
    """`steps` has the 64 quantisation steps, `blocks[row, column]` a block's 64 coefficients."""

    def __init__(self, data):
        steps, codes, restart_interval, at = {}, {}, 0, 2
        while data[at + 1] != 0xD9:  # end of the image
            marker, size = struct.unpack(">xBH", data[at : at + 4])
            part = data[at + 4 : at + 2 + size]
            at += 2 + size
            if marker == 0xDB:  # quantisation tables
                while part:
                    form, end = (">64H", 129) if part[0] >= 16 else (">64B", 65)
                    steps[part[0] % 16] = struct.unpack(form, part[1:end])
                    part = part[end:]
            elif marker == 0xC4:  # Huffman tables
                while part:
                    end = 17 + sum(part[1:17])
                    codes[part[0]] = huffman(part[1:17], part[17:end])
                    part = part[end:]
            elif marker == 0xDD:
                (restart_interval,) = struct.unpack(">H", part)
            elif marker in (0xC0, 0xC1, 0xC2):  # size and components
                self.height, self.width = struct.unpack(">HH", part[1:5])
                self.components = {part[i]: Component(*part[i + 1 : i + 3])
                                   for i in range(6, len(part), 3)}
            elif marker == 0xDA:  # a scan
                # Within its data, ff is followed by 0 or by the number of a restart.
                end = re.compile(rb"\xff[^\0\xd0-\xd7]").search(data, at).start()
                self.read_scan(part, data[at:end], codes, restart_interval)
                at = end
        luma = next(iter(self.components.values()))
        self.steps = [steps[luma.table][ZIGZAG.index(i)] for i in range(64)]
        rows, columns = -(-self.height // 8), -(-self.width // 8)
        self.blocks = np.array([[luma.block(row, column) for column in range(columns)]
                                for row in range(rows)])

    def read_scan(self, head, data, codes, restart_interval):
        """A scan of a baseline file has whole coefficients. A progressive file has some of the
        coefficients in each scan, or one more bit of them."""
        parts = [self.components[name] for name in head[1:-3:2]]
        dc_codes = [codes.get(tables // 16) for tables in head[2:-3:2]]
        ac_codes = [codes.get(16 + tables % 16) for tables in head[2:-3:2]]
        first, last, refines, shift = head[-3], head[-2], head[-1] >= 16, head[-1] % 16

        # A component has `down` x `across` blocks in each MCU. An interleaved scan codes whole
        # MCUs. In a single-component scan, an MCU is one block.
        down = max(part.down for part in self.components.values())
        across = max(part.across for part in self.components.values())
        shapes = [(part.down, part.across) for part in parts]
        if len(parts) == 1:
            down, across, shapes = down / parts[0].down, across / parts[0].across, [(1, 1)]
        rows, columns = int(-(-self.height // (8 * down))), int(-(-self.width // (8 * across)))
        mcus = [(row, column) for row in range(rows) for column in range(columns)]

        interval = restart_interval or len(mcus)
        for number, piece in enumerate(re.split(rb"\xff[\xd0-\xd7]", data)):
            bits = BitReader(piece.replace(b"\xff\0", b"\xff"))
            dc, skip = [0] * len(parts), 0
            for row, column in mcus[number * interval : (number + 1) * interval]:
                for at, (high, wide) in enumerate(shapes):
                    for i in range(high * wide):
                        block = parts[at].block(row * high + i // wide, column * wide + i % wide)
                        if first == 0 and refines:
                            block[0] |= bits.number(1) << shift
                        elif first == 0:
                            dc[at] += bits.signed(bits.symbol(dc_codes[at]))
                            block[0] = dc[at] << shift
                        if last > 0:
                            band = ZIGZAG[max(first, 1) : last + 1]
                            skip = read_band(bits, block, band, ac_codes[at], shift, skip)


class Component:
    def __init__(self, sampling, table):
        self.across, self.down = divmod(sampling, 16)
        self.table = table
        self.blocks = {}

    def block(self, row, column):
        return self.blocks.setdefault((row, column), [0] * 64)


def read_band(bits, block, band, codes, shift, skip):
    """Decodes one spectral band of a block. `skip` is the remaining end-of-band run,
    including this block. Returns `skip` for the next block."""
    rest = band[::-1]
    while rest:
        zeros, new = 64, 0
        if not skip:
            # A symbol is a zero run and the bit size of the next coefficient.
            zeros, size = divmod(bits.symbol(codes), 16)
            if size == 0 and zeros < 15:
                skip, zeros = (1 << zeros) + bits.number(zeros), 64
            new = bits.signed(size) << shift
        while rest:
            i = rest.pop()
            if block[i]:
                # A correction bit refines a coefficient from an earlier scan.
                block[i] += (bits.number(1) << shift) * (1 if block[i] > 0 else -1)
            elif zeros:
                zeros -= 1
            else:
                block[i] = new
                break
    return max(skip - 1, 0)


class BitReader:
    def __init__(self, data):
        self.text, self.at = bin(int.from_bytes(b"\1" + data, "big"))[3:], 0

    def number(self, count):
        self.at += count
        return int(self.text[self.at - count : self.at] or "0", 2)

    def signed(self, count):
        """Reads a number that is negative if its first bit is 0."""
        number = self.number(count)
        return number if number >= 1 << count >> 1 else number + 1 - (1 << count)

    def symbol(self, codes):
        for end in range(self.at + 1, self.at + 17):
            symbol = codes.get(self.text[self.at : end])
            if symbol is not None:
                self.at = end
                return symbol
        raise ValueError("the JPEG is corrupt")


def huffman(counts, symbols):
    """Returns the symbol of each code. `counts` has the number of codes of 1 bit, 2 bits, ..."""
    codes, code, symbols = {}, 0, iter(symbols)
    for size, count in enumerate(counts, 1):
        for _ in range(count):
            codes[f"{code:0{size}b}"] = next(symbols)
            code += 1
        code *= 2
    return codes
