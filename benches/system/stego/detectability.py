#!/usr/bin/env python3
"""Measures how well detectors find secrets that stegcluster embedded in real photos.

Takes photos from Debian packages of wallpapers (or from your own directories), and scales them
down at least by two, which removes traces of their JPEG compression. A local node embeds random
secrets in them. Then the script trains a detector for each method: SPAM or SRM features (sealwatch)
of grey crops, and an FLD ensemble. It trains and tests on different photos.

Needs python3, apt-get for the packages, and from PyPI sealwatch, conseal and pillow.

    benches/system/stego/detectability.py --binary target/release/stegcluster
    benches/system/stego/detectability.py --photos ~/Pictures --methods lsb,adaptive
    benches/system/stego/detectability.py --simulate          # conseal's LSBR and HILL instead of ours
"""

import argparse
import concurrent.futures
import contextlib
import http.client
import io
import json
import os
import pathlib
import platform
import random
import subprocess
import sys
import tempfile
import time
import warnings

import numpy as np
from PIL import Image

from nodes import single_node

# Photos in Debian 12's packages, all under free licences (each package's copyright file
# names author and licence). Drawings and renderings of these packages are left out.
LOMIRI = "usr/share/backgrounds/{}.jpg"
MATE = "usr/share/backgrounds/mate/nature/{}.jpg"
PLASMA = "usr/share/wallpapers/{}/contents/images/2560x1600.jpg"
PHOTOS = [
    ("lomiri-wallpapers-16.04", LOMIRI, [
        "Bridge_by_Sander_Klootwijk", "Dragonfly_by_Bolly", "Picture_0B_by_freespace",
        "Wine_by_Jakkub_Mede", "aitzgorri_by_Aitzol_Berasategi", "free_by_Peter_Nerlich",
        "friends_by_Aitzol_Berasategi", "greentock_by_Peter_Nerlich",
        "life_by_Aitzol_Berasategi", "picosdeeuropa_by_Aitzol_Berasategi",
        "seeding_by_Clements_Engelhardt", "sunset_by_Aitzol_Berasategi"]),
    ("lomiri-wallpapers-20.04", LOMIRI, ["Kleiber_by_Lukas_Baubkus"]),
    ("mate-backgrounds", MATE, [
        "Aqua", "Blinds", "Garden", "LadyBird", "RainDrops", "Storm", "TwoWings", "Wood",
        "YellowFlower"]),
    ("plasma-workspace-wallpapers", PLASMA, [
        "BytheWater", "ColdRipple", "ColorfulCups", "DarkestHour", "EveningGlow", "FallenLeaf",
        "Kite", "OneStandsOut", "Path"]),
]
LONG_SIDE_MAX = 1280
SCALE_MIN = 2
CROP = 256
SUBSPACE = 100
LEARNERS = 51
PASSPHRASE = "detectability"
BOUNDARY = b"between-the-fields"
METHODS = ["lsb", "adaptive"]


def main():
    args = arguments()
    args.work.mkdir(parents=True, exist_ok=True)
    photos = load_photos(args)
    print_setting(args, photos)
    with open_embedder(args) as embedder:
        trained(args, photos, embedder)


def arguments():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="stegcluster", help="default: from the path")
    parser.add_argument("--photos", type=pathlib.Path, nargs="+", metavar="DIR",
                        help="photos of your own instead of the packages'; the larger, the "
                             "better, and never saved by a steganography tool")
    parser.add_argument("--methods", type=comma_list, default=METHODS, help=",".join(METHODS))
    parser.add_argument("--simulate", action="store_true",
                        help="conseal's LSB replacement and HILL")
    parser.add_argument("--bpp", type=float, default=0.1, help="secret bits per pixel")
    parser.add_argument("--features", type=comma_list, default=["spam"],
                        help="spam (686 dimensions), srmq1 (the rich model with one quantisation, "
                             "12753; takes 2 s for each crop)")
    parser.add_argument("--folds", type=int, default=8, help="cross-validation folds")
    parser.add_argument("--processes", type=int, default=os.cpu_count())
    parser.add_argument("--work", type=pathlib.Path, default=pathlib.Path("/tmp/detectability"),
                        help="where packages are cached between runs")
    parser.add_argument("--json", type=pathlib.Path, help="also write every figure here")
    return parser.parse_args()


def comma_list(text):
    return text.split(",")


def print_setting(args, photos):
    version = [args.binary, "--version"]
    what = "conseal's simulators" if args.simulate else subprocess.check_output(
        version, text=True).strip()
    print(f"{time.strftime('%Y-%m-%d', time.gmtime())}, {cpu()}, Python "
          f"{platform.python_version()}, {what}")
    print(f"{len(photos)} photos, {args.bpp} bit of secret per pixel\n")


def cpu():
    try:
        lines = pathlib.Path("/proc/cpuinfo").read_text().splitlines()
        return next(line.split(": ")[1] for line in lines if line.startswith("model name"))
    except (OSError, StopIteration):
        return platform.machine()


# Photos.

def load_photos(args):
    """Returns a number (as text) and the RGB array of each photo, scaled down."""
    if args.photos:
        files = sorted(file for directory in args.photos for file in directory.rglob("*")
                       if file.suffix.lower() in (".jpg", ".jpeg", ".png", ".tif", ".webp"))
    else:
        files = [unpack(args, package) / pattern.format(name)
                 for package, pattern, names in PHOTOS for name in names]
    if len(files) < 10:
        sys.exit(f"{len(files)} photos are too few; give at least 10")
    return [(str(at), scaled_down(file)) for at, file in enumerate(files)]


def unpack(args, package):
    """Returns the directory with a Debian package's files. Does not install the package."""
    directory = args.work / package
    if not directory.exists():
        with tempfile.TemporaryDirectory(dir=args.work) as download:
            subprocess.run(["apt-get", "download", package], cwd=download, check=True,
                           stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            (archive,) = pathlib.Path(download).glob("*.deb")
            partial = args.work / f"{package}.half"
            subprocess.run(["dpkg-deb", "-x", archive, partial], check=True)
            partial.rename(directory)
    return directory


def scaled_down(file):
    image = Image.open(file).convert("RGB")
    factor = max(SCALE_MIN, max(image.size) / LONG_SIDE_MAX)
    size = [int(side / factor) for side in image.size]
    return np.asarray(image.resize(size, Image.LANCZOS))


def grey(pixels):
    return np.asarray(Image.fromarray(pixels).convert("L"))


def png(pixels):
    file = io.BytesIO()
    Image.fromarray(pixels).save(file, "PNG", compress_level=1)
    return file.getvalue()


# Embedding.

@contextlib.contextmanager
def open_embedder(args):
    if args.simulate:
        yield Simulation(args)
    else:
        with single_node(args.binary) as node:
            yield NodeEmbedder(args, node)


class NodeEmbedder:
    """Embeds with a single stegcluster node on this machine."""

    def __init__(self, args, node):
        self.args = args
        self.port = node.http_port
        self.random = random.Random(1)

    def embed(self, pixels, method):
        secret = self.random.randbytes(secret_bytes(self.args, pixels))
        fields = [("method", method.encode()), ("passphrase", PASSPHRASE.encode()),
                  ("cover", png(pixels)), ("file", secret)]
        body = b"".join(
            b'--%s\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n'
            % (BOUNDARY, name.encode(), value) for name, value in fields) + b"--%s--" % BOUNDARY
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request("POST", "/api/v1/embed", body, {
            "Content-Type": f"multipart/form-data; boundary={BOUNDARY.decode()}",
            "Accept": "image/png"})
        response = connection.getresponse()
        content = response.read()
        if response.status != 200:
            sys.exit(f"{method}: {response.status} {content.decode(errors='replace')}")
        return np.asarray(Image.open(io.BytesIO(content)))


class Simulation:
    """Conseal's simulation of the methods, to check this script."""

    def __init__(self, args):
        self.args = args
        self.seed = 1

    def embed(self, pixels, method):
        import conseal
        self.seed += 1
        planes = pixels.reshape(*pixels.shape[:2], -1)
        rate = self.args.bpp / planes.shape[2]
        if method == "lsb":
            stego = conseal.lsb.simulate(planes, rate, modify=conseal.LSB_REPLACEMENT,
                                         permute=True, seed=self.seed)
        else:
            stego = np.stack([
                conseal.hill.simulate_single_channel(
                    np.ascontiguousarray(planes[..., at]), rate, seed=self.seed)
                for at in range(planes.shape[2])], axis=2)
        return stego.reshape(pixels.shape).astype(np.uint8)


def secret_bytes(args, pixels):
    return int(args.bpp * pixels.shape[0] * pixels.shape[1] / 8)


def trained(args, photos, embedder):
    covers, owners = [], []
    for name, pixels in photos:
        for crop in crops(grey(pixels)):
            covers.append(crop)
            owners.append(name)
    images = {"clean": covers}
    for method in args.methods:
        images[method] = [embedder.embed(crop, method) for crop in covers]
    print(f"Trained detectors, {len(covers)} grey crops of {CROP}x{CROP}, {args.folds} folds by "
          "photo: error (mean of false alarms and misses), standard deviation over the folds")
    print("| detector | " + " | ".join(args.methods) + " |")
    print("|---|" + "---|" * len(args.methods))
    for features in args.features:
        with concurrent.futures.ProcessPoolExecutor(args.processes) as pool:
            vectors = {method: np.stack(list(pool.map(
                extract, [features] * len(crops_of), crops_of, chunksize=8)))
                for method, crops_of in images.items()}
        cells = {}
        for method in args.methods:
            cells[method] = cross_validate(args, vectors["clean"], vectors[method], owners, ensemble)
        line(args, f"{features}, FLD ensemble", cells)


def crops(pixels):
    height, width = pixels.shape
    for top in range(0, height - CROP + 1, CROP):
        for left in range(0, width - CROP + 1, CROP):
            yield np.ascontiguousarray(pixels[top:top + CROP, left:left + CROP])


def extract(features, pixels):
    import sealwatch
    # Crops without texture cause divisions by zero. Their features become 0.
    with warnings.catch_warnings(), np.errstate(all="ignore"):
        warnings.simplefilter("ignore")
        if features == "spam":
            results = sealwatch.spam.extract(pixels)
        else:
            results = sealwatch.srmq1.extract(pixels)
    return np.nan_to_num(np.concatenate([np.ravel(part) for part in results.values()]))


def cross_validate(args, clean, stego, owners, train):
    """Returns the errors of all folds. In a fold, no photo is used for both training and
    testing."""
    names = sorted(set(owners))
    random.Random(7).shuffle(names)
    errors = []
    for fold in range(args.folds):
        held_out = set(names[fold::args.folds])
        test = np.array([owner in held_out for owner in owners])
        is_stego = train(clean[~test], stego[~test])
        false_alarms = np.mean(is_stego(clean[test]))
        misses = 1 - np.mean(is_stego(stego[test]))
        errors.append((false_alarms + misses) / 2)
    return errors


def ensemble(clean, stego):
    """Trains Fisher linear discriminants in random subspaces, which vote (Kodovský, Fridrich,
    Holub 2012). They are few and small: a search for the best size takes hours, and with so few
    photos it would fit the photos instead of the embedding changes."""
    import sealwatch
    varies = (clean.std(axis=0) + stego.std(axis=0)) > 0

    def pick(features):
        return np.ascontiguousarray(features[:, varies])

    trainer = sealwatch.ensemble_classifier.FldEnsembleTrainer(
        pick(clean), pick(stego), seed=1, d_sub=SUBSPACE, L=LEARNERS, verbose=0)
    classifier, _ = trainer.train()
    return lambda features: classifier.predict(pick(features)) > 0


def line(args, name, cells):
    text = " | ".join(f"{np.mean(errors):.3f} ± {np.std(errors):.3f}" for errors in cells.values())
    print(f"| {name} | {text} |", flush=True)
    save_results(args, name, cells)


FIGURES = {}


def save_results(args, name, figures):
    FIGURES[name] = figures
    if args.json:
        args.json.write_text(json.dumps(FIGURES, indent=1))


if __name__ == "__main__":
    main()
