#!/usr/bin/env python3
"""How often does a trained detector find secrets in JPEGs? Compares four programs.

  ours       `stegcluster embed --offline` with a passphrase
  J-UNIWARD  the published method: conseal's costs with an ideal code
  nsF5       an older method, simulated by conseal
  steghide   the Debian package; 0.5.1

Each photograph becomes a grey JPEG of 512 x 512 pixels. Every program hides random bytes in it. The
detector learns from half of the photographs and judges the other half. It uses features similar to
DCTR (Holub, Fridrich 2015) and an ensemble of linear classifiers (Kodovsky, Fridrich, Holub 2012).
The table shows its share of mistakes: 0.5 is guessing, 0 is certainty.

A second table counts blocks that no JPEG decodes to (Fridrich, Goljan, Du 2001). It shows why a
secret in a JPEG must not go into the decoded pixels.

Needs steghide and, from PyPI, conseal, jpeglib, numba and pillow. A photograph takes about 3 s.

    benches/system/detectability-jpeg.py --binary target/release/stegcluster ~/Pictures
"""

import argparse
import itertools
import pathlib
import random
import subprocess
import sys
import tempfile

import conseal
import jpeglib
import numpy as np
from numba import njit
from PIL import Image

SIZE = 512
PROGRAMS = ["ours", "J-UNIWARD", "nsF5", "steghide"]
# Our payload has a head, a tag and the secret's name. They count as hidden bytes.
OVERHEAD_BYTES = 66
# The largest secret for 512 x 512 pixels (docs/FORMAT.md).
SECRET_BYTES_MAX = 4478
SPLITS = 20
LEARNERS = 60
FEATURES_PER_LEARNER = 120
DCT = np.array([[(8 ** -0.5 if k == 0 else 0.5) * np.cos(np.pi * k * (2 * i + 1) / 16)
                 for i in range(8)] for k in range(8)], np.float32)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("photographs", type=pathlib.Path, nargs="+", help="files or folders")
    parser.add_argument("--binary", default="target/release/stegcluster")
    parser.add_argument("--quality", type=int, default=75)
    parser.add_argument("--rates", type=float, nargs="+", default=[0.05, 0.1, 0.2, 0.4],
                        help="hidden bits for each AC coefficient that is not 0")
    parser.add_argument("--count", type=int, default=250, help="how many photographs to use")
    args = parser.parse_args()
    measured = []
    for found in measure(args):
        measured.append(found)
        print(f"\r{len(measured)} photographs", end="", file=sys.stderr, flush=True)
        if len(measured) == args.count:
            break
    print(file=sys.stderr)
    report(args, measured)
    report_blocks(args)


def measure(args):
    """Yields the features of each photograph: of the cover, and of each program's results."""
    for seed, cover in enumerate(covers(args)):
        luma = jpeglib.read_dct(cover)
        values, steps = luma.Y, luma.qt[0].astype(int)
        set_values = conseal.tools.dct.nzAC(values)
        if set_values * min(args.rates) / 8 < OVERHEAD_BYTES:
            continue  # Too smooth for the smallest payload.
        costs = juniward(values, steps)
        found = {"clean": features(values, steps, args.quality)}
        for rate in args.rates:
            bits = rate * set_values
            results = {
                "ours": ours(args.binary, cover, int(bits / 8) - OVERHEAD_BYTES, seed),
                "J-UNIWARD": values + ideal(*costs, bits, seed),
                "nsF5": conseal.nsF5.simulate_single_channel(values, rate, seed=seed),
                "steghide": steghide(cover, int(bits / 8), seed),
            }
            for program, result in results.items():
                if result is not None:
                    found[program, rate] = features(result, steps, args.quality)
        yield found


def covers(args):
    """Yields one JPEG after the other, always in the same file."""
    paths = [path for given in args.photographs
             for path in ([given] if given.is_file() else sorted(given.rglob("*")))
             if path.suffix.lower() in (".png", ".jpg", ".jpeg")]
    random.Random(1).shuffle(paths)
    with tempfile.TemporaryDirectory() as folder:
        cover = pathlib.Path(folder) / "cover.jpg"
        for picture in map(prepared, paths):
            if picture is not None:
                picture.save(cover, quality=args.quality)
                yield cover


def prepared(path):
    """Returns the middle of a photograph, in grey. Scaling removes traces of earlier compression.
    Returns None if the photograph is too small for that."""
    picture = Image.open(path).convert("L")
    factor = min(picture.size) // SIZE
    if factor < (1 if path.suffix.lower() == ".png" else 2):
        return None
    picture = picture.reduce(factor)
    left, top = (picture.width - SIZE) // 2, (picture.height - SIZE) // 2
    return picture.crop((left, top, left + SIZE, top + SIZE))


def ours(binary, cover, secret_bytes, seed):
    """Returns None if the secret does not fit."""
    if secret_bytes > SECRET_BYTES_MAX:
        return None
    return jpeglib.read_dct(embedded(binary, cover, secret_bytes, seed)).Y


def embedded(binary, cover, secret_bytes, seed):
    """Returns the path of the result, which has the cover's format."""
    secret, key, result = (cover.with_name(name) for name in ("s", "key", "ours" + cover.suffix))
    secret.write_bytes(random.Random(seed).randbytes(secret_bytes))
    key.write_text(f"passphrase {seed}\n")
    subprocess.run([binary, "embed", "--offline", secret, "--cover", cover, "--passphrase-file",
                    key, "--out", result, "--force"], check=True, capture_output=True)
    return result


def steghide(cover, secret_bytes, seed):
    """Returns None if the secret does not fit."""
    secret, result = cover.with_name("s"), cover.with_name("steghide.jpg")
    secret.write_bytes(random.Random(seed).randbytes(secret_bytes))
    done = subprocess.run(["steghide", "embed", "-q", "-f", "-cf", cover, "-ef", secret, "-sf",
                           result, "-p", f"passphrase {seed}", "-Z", "-K", "-N"],
                          stderr=subprocess.PIPE)
    if b"too short" in done.stderr:
        return None
    done.check_returncode()
    return jpeglib.read_dct(result).Y


def juniward(values, steps):
    """Returns the costs of adding and of subtracting 1, by conseal."""
    samples = np.einsum("ki,bckl,lj->bicj", DCT, values * steps, DCT, optimize=True) + 128
    return conseal.juniward._costmap.compute_cost_adjusted(
        x0=samples.reshape(SIZE, SIZE), y0=values, qt=steps,
        implementation=conseal.JUNIWARD_FIX_OFF_BY_ONE)


def ideal(up, down, bits, seed):
    """Returns the changes that an ideal code makes: they hold `bits` at the least total cost."""
    draws = np.random.default_rng(seed).random(up.size)
    return simulated(up.ravel(), down.ravel(), bits, draws).reshape(up.shape)


@njit(cache=True)
def simulated(up, down, bits, draws):
    low, high = -30.0, 30.0
    for _ in range(24):
        middle = (low + high) / 2
        weight = np.exp(middle)
        held = 0.0
        for i in range(up.size):
            if weight * min(up[i], down[i]) < 40:
                a, b = np.exp(-weight * up[i]), np.exp(-weight * down[i])
                held += np.log(1 + a + b) + weight * (up[i] * a + down[i] * b) / (1 + a + b)
        if held > bits * np.log(2):
            low = middle
        else:
            high = middle
    weight = np.exp(high)
    change = np.zeros(up.size, np.int64)
    for i in range(up.size):
        a, b = np.exp(-weight * up[i]), np.exp(-weight * down[i])
        at = draws[i] * (1 + a + b)
        change[i] = 1 if at < a else -1 if at < a + b else 0
    return change


def features(values, steps, quality):
    blocks = np.einsum("ki,bckl,lj->bicj", DCT, (values * steps).astype(np.float32), DCT,
                       optimize=True)
    samples = np.ascontiguousarray(blocks.reshape(values.shape[0] * 8, -1))
    # Holub and Fridrich chose this width for each quality.
    counts = histograms(samples, np.float32(max(8 * (2 - quality / 50), 0.4)), DCT)
    return np.sqrt(counts / counts.sum(3, keepdims=True)).ravel()


@njit(fastmath=True, cache=True)
def histograms(samples, width, dct):
    """Counts how large each of the 64 DCT values is, in 5 classes, for each offset from the grid of
    blocks."""
    rows, columns = samples.shape[0] - 7, samples.shape[1] - 7
    counts = np.zeros((64, 5, 5, 5), np.float32)
    down = np.empty((rows, samples.shape[1]), np.float32)
    value = np.empty(columns, np.float32)
    for k in range(8):
        for y in range(rows):
            for x in range(samples.shape[1]):
                down[y, x] = 0
            for i in range(8):
                for x in range(samples.shape[1]):
                    down[y, x] += dct[k, i] * samples[y + i, x]
        for l in range(8):
            for y in range(rows):
                value[:] = 0
                for i in range(8):
                    for x in range(columns):
                        value[x] += dct[l, i] * down[y, x + i]
                phase = min(y % 8, 8 - y % 8)
                for x in range(columns):
                    size = min(np.int64(abs(value[x]) / width + np.float32(0.5)), 4)
                    counts[k * 8 + l, phase, min(x % 8, 8 - x % 8), size] += 1
    return counts


def report(args, measured):
    clean = np.array([found["clean"] for found in measured])
    print(f"{len(measured)} photographs, quality {args.quality}: share of mistakes, "
          f"± standard deviation over {SPLITS} splits")
    print("| bits per non-zero AC coefficient | " + " | ".join(PROGRAMS) + " |")
    print("|---|" + "---|" * len(PROGRAMS))
    for rate in args.rates:
        cells = []
        for program in PROGRAMS:
            # Secrets do not fit into every photograph.
            changed = {at: found[program, rate] for at, found in enumerate(measured)
                       if (program, rate) in found}
            if len(changed) < 0.9 * len(measured):
                cells.append("does not fit")
                continue
            shares = mistakes(clean[list(changed)], np.array(list(changed.values())))
            cells.append(f"{np.mean(shares):.3f} ± {np.std(shares):.3f}")
        print(f"| {rate} | " + " | ".join(cells) + " |", flush=True)


def mistakes(clean, changed):
    """Returns the detector's share of mistakes for each split of the photographs."""
    draw = np.random.default_rng(1)
    shares = []
    for _ in range(SPLITS):
        learn, test = np.array_split(draw.permutation(len(clean)), 2)
        votes = np.zeros((2, len(test)))
        for _ in range(LEARNERS):
            some = draw.choice(clean.shape[1], FEATURES_PER_LEARNER, replace=False)
            a, b = clean[np.ix_(learn, some)], changed[np.ix_(learn, some)]
            within = np.cov(a.T) + np.cov(b.T)
            within += np.eye(len(some)) * (1e-3 * np.trace(within) / len(some) + 1e-12)
            line = np.linalg.solve(within, b.mean(0) - a.mean(0))
            middle = (a.mean(0) + b.mean(0)) @ line / 2
            votes += np.sign([clean[np.ix_(test, some)] @ line - middle,
                              changed[np.ix_(test, some)] @ line - middle])
        shares.append(((votes[0] > 0).mean() + (votes[1] <= 0).mean()) / 2)
    return shares


def report_blocks(args):
    """Hides the same secret twice: in the JPEG, and in a PNG of its pixels."""
    counts = np.zeros((3, 2), int)
    for seed, cover in enumerate(itertools.islice(covers(args), 20)):
        steps = jpeglib.read_dct(cover).qt[0].astype(int)
        png = cover.with_suffix(".png")
        Image.open(cover).save(png)
        pictures = [cover, *(embedded(args.binary, path, 100, seed) for path in (cover, png))]
        counts += [foreign_blocks(np.array(Image.open(path), float), steps) for path in pictures]
    print("\n| 100 bytes in each of 20 photographs | blocks that no JPEG decodes to |\n|---|---|")
    for name, (foreign, blocks) in zip(["untouched", "JPEG", "PNG made from the JPEG"], counts):
        print(f"| {name} | {foreign} of {blocks} ({foreign / blocks:.2%}) |")


def foreign_blocks(samples, steps):
    """Returns how many blocks no JPEG with these steps decodes to, and how many were looked at."""
    blocks = samples.reshape(SIZE // 8, 8, SIZE // 8, 8).swapaxes(1, 2).reshape(-1, 8, 8)
    # Decoders cut off what is darker than black or lighter than white.
    blocks = blocks[(blocks.min((1, 2)) > 0) & (blocks.max((1, 2)) < 255)]
    values = np.rint(DCT @ (blocks - 128) @ DCT.T / steps)
    decoded = DCT.T @ (values * steps) @ DCT + 128
    # Rounding moves a sample by up to 0.5. Decoders differ by a few hundredths before they round.
    return (abs(blocks - decoded).max((1, 2)) > 0.6).sum(), len(blocks)


if __name__ == "__main__":
    main()
