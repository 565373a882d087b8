#!/usr/bin/env python3
"""Measures what destroys the fine detail of a watermark: thumbnails, denoisers and an autoencoder for
photos, and changes of tone for pages of text. Prints one Markdown table for each binary.

Each image gets three copies, and one of them leaks. Fails if anybody else is named.

Render pages with `pdftoppm -r 150 -png FILE.pdf DIR/page`. --autoencoder needs `pip install torch diffusers`,
downloads 335 MB, and takes about a minute of CPU time for each photo.
"""

import argparse
import collections
import functools
import pathlib
import statistics
import sys

import cv2
import numpy as np

import images
from client import Client, named
from nodes import single_node

AUTOENCODER = "stabilityai/sd-vae-ft-mse"
# Paper with a lower median level looks grey.
WHITE_MIN = 252


def posted(image):
    return images.jpeg(images.fitted(image, 1080), 70)


@functools.cache
def autoencoder():
    import diffusers

    return diffusers.AutoencoderKL.from_pretrained(AUTOENCODER)


def regenerated(image):
    """Scales the image to 768 pixels, and passes it through Stable Diffusion's autoencoder."""
    import torch

    image = images.fitted(image, 768)
    height, width = (length // 8 * 8 for length in image.shape[:2])
    rgb = torch.from_numpy(image[:height, :width, ::-1].copy()).permute(2, 0, 1)
    with torch.inference_mode():
        result = autoencoder()(rgb[None] / 127.5 - 1).sample[0]
    return images.png(((result.permute(1, 2, 0).numpy() + 1) * 127.5)[..., ::-1])


PHOTO_LEAKS = {
    "260 pixels, JPEG 70": lambda image: images.jpeg(images.fitted(image, 260), 70),
    "200 pixels, JPEG 70": lambda image: images.jpeg(images.fitted(image, 200), 70),
    "260 pixels, enlarged again": lambda image: posted(images.fitted(image, 260)),
    "blur of 8 pixels in 1,920": lambda image: images.jpeg(cv2.GaussianBlur(image, (0, 0), max(image.shape) / 240)),
    "denoised (non-local means), posted": lambda image: posted(
        cv2.fastNlMeansDenoisingColored(images.fitted(image, 1080), None, 10, 10, 5, 11)
    ),
}
PAGE_LEAKS = {
    "page, posted": posted,
    "page, 10 % brighter, posted": lambda image: posted(images.rounded(image * np.float32(1.1))),
    "page, levels 90 to 200, posted": lambda image: posted(images.rounded((image - np.float32(90)) * 255 / 110)),
    "page, black and white, posted": lambda image: posted(np.uint8(image > 150) * 255),
}


def score_of(client, leak, copy, originals):
    """Returns the fingerprint's score if `copy` is named, and otherwise None."""
    status, response = client.trace(leak, originals)
    records = [record["id"] for record in named(response)]
    if status != 200 or set(records) - {copy.record}:
        sys.exit(f"FAILED: the copy {copy.record} gave {status} {response}")
    scores = (score for image in response["images"] for score in image["scores"] if score["named"])
    return max((score["fingerprint"] for score in scores), default=None)


def cell(scores):
    found = [score for score in scores if score is not None]
    summary = f"; scores {min(found):.0f} to {max(found):.0f}, median {statistics.median(found):.0f}" if found else ""
    return f"{len(found)} of {len(scores)}{summary}"


def measure(client, sources, leaks):
    """Prints a row for each leak. Returns the leaked copies, and their blind scores by row."""
    copies = [client.distribute(source, ["a", "b", "c"])[0] for source in sources]
    blind = collections.defaultdict(list)
    for row, make in leaks.items():
        informed = []
        for source, copy in zip(sources, copies, strict=True):
            leak = make(copy.image())
            blind[row].append(score_of(client, leak, copy, []))
            informed.append(score_of(client, leak, copy, [source]))
        print(f"| {row} | {cell(blind[row])} | {cell(informed)} |", flush=True)
    return copies, blind


def describe_pages(copies, blind):
    grey = sum(np.median(copy.image()) < WHITE_MIN for copy in copies)
    strong = [i for i, copy in enumerate(copies) if copy.is_strong]
    lost = sum(blind["page, 10 % brighter, posted"][i] is None for i in strong)
    print(f"\nOf {len(copies)} pages, {grey} have grey paper, and {len(strong)} are called strong. "
          f"Of those, {lost} are lost blind when brighter.")


def files_in(directory):
    return sorted(path for path in directory.iterdir() if path.suffix.lower() in (".jpg", ".jpeg", ".png"))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, metavar="DIR")
    parser.add_argument("--pages", type=pathlib.Path, metavar="DIR", help="pages of text on white paper")
    parser.add_argument("--count", type=int, default=20, help="the most photos, and pages (default: %(default)s)")
    parser.add_argument("--autoencoder", action="store_true", help="test the photos only with the autoencoder")
    options = parser.parse_args()
    if not options.photos and not options.pages:
        parser.error("pass --photos, --pages or both")
    photo_leaks = {"autoencoder, 768 pixels": regenerated} if options.autoencoder else PHOTO_LEAKS
    for binary in options.binaries:
        print(f"\n{binary}\n\n| leak | blind | with the original |\n|---|---|---|")
        with single_node(binary) as node:
            client = Client.of(node)
            if options.photos:
                measure(client, files_in(options.photos)[: options.count], photo_leaks)
            if options.pages:
                describe_pages(*measure(client, files_in(options.pages)[: options.count], PAGE_LEAKS))


if __name__ == "__main__":
    main()
