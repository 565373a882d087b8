#!/usr/bin/env python3
"""Measures how well a trained detector finds secrets in JPEGs, for four embedding methods.

  ours       `stegcluster embed --offline` with a passphrase
  J-UNIWARD  the published method: conseal's costs with an ideal code
  nsF5       an older method, simulated by conseal
  steghide   the Debian package; 0.5.1

Each photo becomes a grey JPEG of 512 x 512 pixels. Every method embeds random bytes in it. The
detector is trained on half of the photos and tested on the other half. It uses features similar to
DCTR (Holub, Fridrich 2015) and an ensemble of linear classifiers (Kodovsky, Fridrich, Holub 2012).
The table shows its error rate: 0.5 is guessing, 0 is certainty.

A second table counts JPEG-incompatible blocks (Fridrich, Goljan, Du 2001). It shows why a
secret in a JPEG must not go into the decoded pixels.

Needs steghide and, from PyPI, conseal, jpeglib, numba and pillow. A photo takes about 3 s.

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
METHODS = ["ours", "J-UNIWARD", "nsF5", "steghide"]
# Our payload has a header, a tag and the secret's name. They count as payload bytes.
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
    parser.add_argument("photos", type=pathlib.Path, nargs="+", help="files or directories")
    parser.add_argument("--binary", default="target/release/stegcluster")
    parser.add_argument("--quality", type=int, default=75)
    parser.add_argument("--rates", type=float, nargs="+", default=[0.05, 0.1, 0.2, 0.4],
                        help="payload bits per non-zero AC coefficient")
    parser.add_argument("--count", type=int, default=250, help="how many photos to use")
    args = parser.parse_args()
    measured = []
    for vectors in measure(args):
        measured.append(vectors)
        print(f"\r{len(measured)} photos", end="", file=sys.stderr, flush=True)
        if len(measured) == args.count:
            break
    print(file=sys.stderr)
    report(args, measured)
    report_blocks(args)


def measure(args):
    """Yields the features of each photo: of the cover, and of each method's results."""
    for seed, cover in enumerate(covers(args)):
        luma = jpeglib.read_dct(cover)
        values, steps = luma.Y, luma.qt[0].astype(int)
        nonzero_ac = conseal.tools.dct.nzAC(values)
        if nonzero_ac * min(args.rates) / 8 < OVERHEAD_BYTES:
            continue  # Too smooth for the smallest payload.
        costs = juniward(values, steps)
        vectors = {"clean": features(values, steps, args.quality)}
        for rate in args.rates:
            bits = rate * nonzero_ac
            results = {
                "ours": ours(args.binary, cover, int(bits / 8) - OVERHEAD_BYTES, seed),
                "J-UNIWARD": values + ideal(*costs, bits, seed),
                "nsF5": conseal.nsF5.simulate_single_channel(values, rate, seed=seed),
                "steghide": steghide(cover, int(bits / 8), seed),
            }
            for method, result in results.items():
                if result is not None:
                    vectors[method, rate] = features(result, steps, args.quality)
        yield vectors


def covers(args):
    """Yields one JPEG after the other, always in the same file."""
    paths = [path for given in args.photos
             for path in ([given] if given.is_file() else sorted(given.rglob("*")))
             if path.suffix.lower() in (".png", ".jpg", ".jpeg")]
    random.Random(1).shuffle(paths)
    with tempfile.TemporaryDirectory() as directory:
        cover = pathlib.Path(directory) / "cover.jpg"
        for image in map(prepare_cover, paths):
            if image is not None:
                image.save(cover, quality=args.quality)
                yield cover


def prepare_cover(path):
    """Returns the middle of a photo, in grey. Scaling removes traces of earlier compression.
    Returns None if the photo is too small for that."""
    image = Image.open(path).convert("L")
    factor = min(image.size) // SIZE
    if factor < (1 if path.suffix.lower() == ".png" else 2):
        return None
    image = image.reduce(factor)
    left, top = (image.width - SIZE) // 2, (image.height - SIZE) // 2
    return image.crop((left, top, left + SIZE, top + SIZE))


def ours(binary, cover, secret_bytes, seed):
    """Returns None if the secret does not fit."""
    if secret_bytes > SECRET_BYTES_MAX:
        return None
    return jpeglib.read_dct(embed(binary, cover, secret_bytes, seed)).Y


def embed(binary, cover, secret_bytes, seed):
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
    process = subprocess.run(["steghide", "embed", "-q", "-f", "-cf", cover, "-ef", secret, "-sf",
                           result, "-p", f"passphrase {seed}", "-Z", "-K", "-N"],
                          stderr=subprocess.PIPE)
    if b"too short" in process.stderr:
        return None
    process.check_returncode()
    return jpeglib.read_dct(result).Y


def juniward(values, steps):
    """Returns the costs of adding and of subtracting 1, by conseal."""
    samples = np.einsum("ki,bckl,lj->bicj", DCT, values * steps, DCT, optimize=True) + 128
    return conseal.juniward._costmap.compute_cost_adjusted(
        x0=samples.reshape(SIZE, SIZE), y0=values, qt=steps,
        implementation=conseal.JUNIWARD_FIX_OFF_BY_ONE)


def ideal(up, down, bits, seed):
    """Returns the changes that an ideal code makes: they hold `bits` at the least total cost."""
    uniform = np.random.default_rng(seed).random(up.size)
    return simulate(up.ravel(), down.ravel(), bits, uniform).reshape(up.shape)


@njit(cache=True)
def simulate(up, down, bits, uniform):
    low, high = -30.0, 30.0
    for _ in range(24):
        middle = (low + high) / 2
        weight = np.exp(middle)
        entropy = 0.0
        for i in range(up.size):
            if weight * min(up[i], down[i]) < 40:
                a, b = np.exp(-weight * up[i]), np.exp(-weight * down[i])
                entropy += np.log(1 + a + b) + weight * (up[i] * a + down[i] * b) / (1 + a + b)
        if entropy > bits * np.log(2):
            low = middle
        else:
            high = middle
    weight = np.exp(high)
    change = np.zeros(up.size, np.int64)
    for i in range(up.size):
        a, b = np.exp(-weight * up[i]), np.exp(-weight * down[i])
        at = uniform[i] * (1 + a + b)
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
    """Returns a 5-bin histogram of each of the 64 DCT modes, for each block-grid offset."""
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
        for m in range(8):
            for y in range(rows):
                value[:] = 0
                for i in range(8):
                    for x in range(columns):
                        value[x] += dct[m, i] * down[y, x + i]
                phase = min(y % 8, 8 - y % 8)
                for x in range(columns):
                    size = min(np.int64(abs(value[x]) / width + np.float32(0.5)), 4)
                    counts[k * 8 + m, phase, min(x % 8, 8 - x % 8), size] += 1
    return counts


def report(args, measured):
    clean = np.array([vectors["clean"] for vectors in measured])
    print(f"{len(measured)} photos, quality {args.quality}: error rate, "
          f"± standard deviation over {SPLITS} splits")
    print("| bits per non-zero AC coefficient | " + " | ".join(METHODS) + " |")
    print("|---|" + "---|" * len(METHODS))
    for rate in args.rates:
        cells = []
        for method in METHODS:
            # Secrets do not fit into every photo.
            changed = {at: vectors[method, rate] for at, vectors in enumerate(measured)
                       if (method, rate) in vectors}
            if len(changed) < 0.9 * len(measured):
                cells.append("does not fit")
                continue
            errors = error_rates(clean[list(changed)], np.array(list(changed.values())))
            cells.append(f"{np.mean(errors):.3f} ± {np.std(errors):.3f}")
        print(f"| {rate} | " + " | ".join(cells) + " |", flush=True)


def error_rates(clean, changed):
    """Returns the detector's error rate for each split of the photos."""
    rng = np.random.default_rng(1)
    errors = []
    for _ in range(SPLITS):
        train, test = np.array_split(rng.permutation(len(clean)), 2)
        votes = np.zeros((2, len(test)))
        for _ in range(LEARNERS):
            subspace = rng.choice(clean.shape[1], FEATURES_PER_LEARNER, replace=False)
            a, b = clean[np.ix_(train, subspace)], changed[np.ix_(train, subspace)]
            scatter = np.cov(a.T) + np.cov(b.T)
            scatter += np.eye(len(subspace)) * (1e-3 * np.trace(scatter) / len(subspace) + 1e-12)
            weights = np.linalg.solve(scatter, b.mean(0) - a.mean(0))
            middle = (a.mean(0) + b.mean(0)) @ weights / 2
            votes += np.sign([clean[np.ix_(test, subspace)] @ weights - middle,
                              changed[np.ix_(test, subspace)] @ weights - middle])
        errors.append(((votes[0] > 0).mean() + (votes[1] <= 0).mean()) / 2)
    return errors


def report_blocks(args):
    """Embeds the same secret twice: in the JPEG, and in a PNG of its pixels."""
    counts = np.zeros((3, 2), int)
    for seed, cover in enumerate(itertools.islice(covers(args), 20)):
        steps = jpeglib.read_dct(cover).qt[0].astype(int)
        png = cover.with_suffix(".png")
        Image.open(cover).save(png)
        images = [cover, *(embed(args.binary, path, 100, seed) for path in (cover, png))]
        counts += [incompatible_blocks(np.array(Image.open(path), float), steps) for path in images]
    print("\n| 100 bytes in each of 20 photos | JPEG-incompatible blocks |\n|---|---|")
    for name, (incompatible, blocks) in zip(["untouched", "JPEG", "PNG made from the JPEG"], counts, strict=True):
        print(f"| {name} | {incompatible} of {blocks} ({incompatible / blocks:.2%}) |")


def incompatible_blocks(samples, steps):
    """Returns the numbers of JPEG-incompatible blocks and of examined blocks."""
    blocks = samples.reshape(SIZE // 8, 8, SIZE // 8, 8).swapaxes(1, 2).reshape(-1, 8, 8)
    # Decoders clamp samples to 0..255, so skip saturated blocks.
    blocks = blocks[(blocks.min((1, 2)) > 0) & (blocks.max((1, 2)) < 255)]
    values = np.rint(DCT @ (blocks - 128) @ DCT.T / steps)
    decoded = DCT.T @ (values * steps) @ DCT + 128
    # Rounding moves a sample by up to 0.5. Decoders differ by a few hundredths before they round.
    return (abs(blocks - decoded).max((1, 2)) > 0.6).sum(), len(blocks)


if __name__ == "__main__":
    main()
