#!/usr/bin/env python3
"""Measures how well a trained detector finds secrets in JPEGs, for several embedding methods.

  ours-png    `stegcluster embed` with a passphrase, from the uncompressed pixels
  SI-UNIWARD  the published method for that: conseal's costs with an ideal code, in all modes
  ours        the same command, from the JPEG
  J-UNIWARD   the published method: conseal's costs with an ideal code
  nsF5        an older method, simulated by conseal
  steghide    the Debian package; 0.5.1

Each photo becomes a grey JPEG of 512 x 512 pixels. Every method embeds random bytes in it. The
detector is trained on half of the photos and tested on the other half. It uses features similar to
DCTR (Holub, Fridrich 2015) and an ensemble of linear classifiers (Kodovsky, Fridrich, Holub 2012).
The table shows its error rate: 0.5 is guessing, 0 is certainty.

ours-png has results only at --quality 85, because the command chooses that. libjpeg compresses the covers.

Needs steghide and, from PyPI, conseal, jpeglib, numba and pillow. A photo takes about 5 s.

    benches/system/stego/detectability-jpeg.py --binary target/release/stegcluster ~/Pictures
"""

import argparse
import functools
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
# Our payload has a header, a tag and the secret's name. They count as payload bytes.
OVERHEAD_BYTES = 66
# The largest secret for 512 x 512 pixels (docs/format.md).
SECRET_BYTES_MAX = 4478
# The cost of a change that must not happen.
WET = 1e13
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
    parser.add_argument("--quality", type=int, default=85)
    parser.add_argument("--methods", nargs="+", choices=METHODS, default=list(METHODS))
    parser.add_argument("--rates", type=float, nargs="+", default=[0.05, 0.1, 0.2, 0.4],
                        help="payload bits per non-zero AC coefficient")
    parser.add_argument("--count", type=int, default=250, help="how many photos to use")
    args = parser.parse_args()
    measured = []
    for samples in measure(args):
        measured.append(samples)
        print(f"\r{len(measured)} photos", end="", file=sys.stderr, flush=True)
        if len(measured) == args.count:
            break
    print(file=sys.stderr)
    report(args, measured)


def measure(args):
    """Yields the features of each photo's cover, and of each method's result at each rate."""
    for seed, cover in enumerate(covers(args)):
        photo = Photo(args.binary, cover, seed)
        if photo.nonzero_ac * min(args.rates) / 8 < OVERHEAD_BYTES:
            continue  # Too smooth for the smallest payload.
        samples = {"clean": features(photo.values, photo.steps, args.quality)}
        for rate in args.rates:
            bits = rate * photo.nonzero_ac
            # All methods get the same photos.
            if bits / 8 - OVERHEAD_BYTES > SECRET_BYTES_MAX:
                continue
            for method in args.methods:
                result = METHODS[method](photo, bits)
                if result is not None:
                    samples[method, rate] = features(result, photo.steps, args.quality)
        yield samples


class Photo:
    """A JPEG cover and the PNG beside it. Each embedding method returns the luma coefficients
    of its result, or None if it has none."""

    def __init__(self, binary, cover, seed):
        self.binary = binary
        self.cover = cover
        self.seed = seed
        luma = jpeglib.read_dct(cover)
        self.values = luma.Y
        self.steps = luma.qt[0].astype(int)
        self.nonzero_ac = conseal.tools.dct.nzAC(self.values)

    @functools.cached_property
    def costs(self):
        blocks = DCT.T @ (self.values * self.steps) @ DCT + 128
        return uniward(blocks.swapaxes(1, 2).reshape(SIZE, SIZE), self.values, self.steps)

    def ours(self, bits, suffix=".jpg"):
        secret_bytes = int(bits / 8) - OVERHEAD_BYTES
        path = embed(self.binary, self.cover.with_suffix(suffix), ".jpg", secret_bytes, self.seed)
        result = jpeglib.read_dct(path)
        return result.Y if (result.qt[0] == self.steps).all() else None

    def ours_from_png(self, bits):
        return self.ours(bits, ".png")

    def juniward(self, bits):
        return self.values + ideal(*self.costs, bits, self.seed)

    def si_uniward(self, bits):
        samples = np.array(Image.open(self.cover.with_suffix(".png")), float)
        errors = DCT @ (to_blocks(samples) - 128) @ DCT.T / self.steps - self.values
        margins = np.maximum(1 - 2 * abs(errors), 1e-3)
        costs = np.minimum(*uniward(samples, self.values, self.steps)) * margins
        # The paper excludes errors of 1/2 in the four modes whose coefficients are rational.
        costs[..., ::4, ::4][margins[..., ::4, ::4] < 2e-3] = WET
        up = errors > 0
        return self.values + ideal(np.where(up, costs, WET), np.where(up, WET, costs), bits, self.seed)

    def nsf5(self, bits):
        rate = bits / self.nonzero_ac
        return conseal.nsF5.simulate_single_channel(self.values, rate, seed=self.seed)

    def steghide(self, bits):
        return steghide(self.cover, int(bits / 8), self.seed)


METHODS = {"ours-png": Photo.ours_from_png, "SI-UNIWARD": Photo.si_uniward, "ours": Photo.ours,
           "J-UNIWARD": Photo.juniward, "nsF5": Photo.nsf5, "steghide": Photo.steghide}


def covers(args):
    """Yields one JPEG after the other, always in the same file. Beside it is a PNG with the pixels
    from before the compression."""
    paths = [path for given in args.photos
             for path in ([given] if given.is_file() else sorted(given.rglob("*")))
             if path.suffix.lower() in (".png", ".jpg", ".jpeg")]
    random.Random(1).shuffle(paths)
    with tempfile.TemporaryDirectory() as directory:
        cover = pathlib.Path(directory) / "cover.jpg"
        for image in map(prepare_cover, paths):
            if image is None:
                continue
            image.save(cover.with_suffix(".png"), icc_profile=None)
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


def embed(binary, cover, suffix, secret_bytes, seed):
    """Returns the path of the result, whose format `suffix` selects."""
    secret, key, result = (cover.with_name(name) for name in ("s", "key", "ours" + suffix))
    secret.write_bytes(random.Random(seed).randbytes(secret_bytes))
    key.write_text(f"passphrase {seed}\n")
    subprocess.run([binary, "embed", secret, "--cover", cover, "--passphrase-file",
                    key, "--out", result, "--force"],
                   check=True, capture_output=True)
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


def uniward(samples, values, steps):
    """Returns the costs of adding and of subtracting 1, by conseal."""
    return conseal.juniward._costmap.compute_cost_adjusted(
        x0=samples, y0=values, qt=steps,
        implementation=conseal.JUNIWARD_FIX_OFF_BY_ONE)


def to_blocks(samples):
    return samples.reshape(SIZE // 8, 8, SIZE // 8, 8).swapaxes(1, 2)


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
    print(f"Quality {args.quality}: error rate ± standard deviation over {SPLITS} splits")
    print("| bits per non-zero AC coefficient | photos | " + " | ".join(args.methods) + " |")
    print("|---|---|" + "---|" * len(args.methods))
    for rate in args.rates:
        photos = [samples for samples in measured
                  if any((method, rate) in samples for method in args.methods)]
        cells = [cell(photos, (method, rate)) for method in args.methods]
        print(f"| {rate} | {len(photos)} | " + " | ".join(cells) + " |", flush=True)


def cell(photos, key):
    usable = [samples for samples in photos if key in samples]
    if len(usable) < 0.9 * len(photos):
        return f"only {len(usable)} results"
    clean, changed = (np.array([samples[it] for samples in usable])
                      for it in ("clean", key))
    errors = error_rates(clean, changed)
    return f"{np.mean(errors):.3f} ± {np.std(errors):.3f}"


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


if __name__ == "__main__":
    main()
