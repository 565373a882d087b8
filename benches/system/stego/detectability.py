#!/usr/bin/env python3
"""Measures how well detectors find secrets that stegcluster embedded in real photos.

Takes photos from Debian packages of wallpapers (or from your own directories), and scales them
down at least by two, which removes traces of their JPEG compression. A local node embeds random
secrets in them. Then the script trains a detector for each method: SPAM features (sealwatch)
of grey crops, and an FLD ensemble. It trains and tests on different photos.

Needs python3, apt-get for the packages, and from PyPI sealwatch and pillow.

    benches/system/stego/detectability.py --binary target/release/stegcluster
    benches/system/stego/detectability.py --photos ~/Pictures
"""

import argparse
import concurrent.futures
import io
import pathlib
import random
import subprocess
import sys
import tempfile
import warnings

import numpy as np
from PIL import Image

from nodes import post_form, single_node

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
BITS_PER_PIXEL = 0.1
METHODS = ["lsb", "adaptive"]


def main():
    args = arguments()
    args.work.mkdir(parents=True, exist_ok=True)
    photos = load_photos(args)
    print(f"{len(photos)} photos, {BITS_PER_PIXEL} bit of secret per pixel\n")
    with single_node(args.binary) as node:
        trained(args, photos, node)


def arguments():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="stegcluster", help="default: from the path")
    parser.add_argument("--photos", type=pathlib.Path, nargs="+", metavar="DIR",
                        help="photos of your own instead of the packages'; the larger, the "
                             "better, and never saved by a steganography tool")
    parser.add_argument("--folds", type=int, default=8, help="cross-validation folds")
    parser.add_argument("--work", type=pathlib.Path, default=pathlib.Path("/tmp/detectability"),
                        help="where packages are cached between runs")
    return parser.parse_args()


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

def embed(node, pixels, method, rng):
    secret = rng.randbytes(int(BITS_PER_PIXEL * pixels.size / 8))
    fields = {"method": method.encode(), "passphrase": PASSPHRASE.encode(), "cover": png(pixels), "file": secret}
    status, body = post_form(node, "embed", fields, accept="image/png")
    if status != 200:
        sys.exit(f"{method}: {status} {body.decode(errors='replace')}")
    return np.asarray(Image.open(io.BytesIO(body)))


def trained(args, photos, node):
    rng = random.Random(1)
    covers, owners = [], []
    for name, pixels in photos:
        for crop in crops(grey(pixels)):
            covers.append(crop)
            owners.append(name)
    images = {"clean": covers}
    for method in METHODS:
        images[method] = [embed(node, crop, method, rng) for crop in covers]
    print(f"Trained detectors, {len(covers)} grey crops of {CROP}x{CROP}, {args.folds} folds by "
          "photo: error (mean of false alarms and misses), standard deviation over the folds")
    print("| detector | " + " | ".join(METHODS) + " |")
    print("|---|" + "---|" * len(METHODS))
    with concurrent.futures.ProcessPoolExecutor() as pool:
        vectors = {method: np.stack(list(pool.map(extract, crops_of, chunksize=8)))
                   for method, crops_of in images.items()}
    cells = []
    for method in METHODS:
        errors = cross_validate(args, vectors["clean"], vectors[method], owners, ensemble)
        cells.append(f"{np.mean(errors):.3f} ± {np.std(errors):.3f}")
    print(f"| SPAM, FLD ensemble | {' | '.join(cells)} |")


def crops(pixels):
    height, width = pixels.shape
    for top in range(0, height - CROP + 1, CROP):
        for left in range(0, width - CROP + 1, CROP):
            yield np.ascontiguousarray(pixels[top:top + CROP, left:left + CROP])


def extract(pixels):
    import sealwatch
    # Crops without texture cause divisions by zero. Their features become 0.
    with warnings.catch_warnings(), np.errstate(all="ignore"):
        warnings.simplefilter("ignore")
        results = sealwatch.spam.extract(pixels)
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


if __name__ == "__main__":
    main()
