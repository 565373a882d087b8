#!/usr/bin/env python3
"""Trains the vocabulary of the index of references, and writes src/watermark/archive/vocabulary.bin.

It marks parts of the photos and some graphics, and reads their keypoints from the node's references. The projections
are the main components of each half of the descriptors, randomly rotated so that all bits of a signature count alike.
The words are the centroids of k-means. After a new training, raise INDEX_VERSION in archive/index.rs.
Run it with the Python of `make bench-marks`.
"""

import argparse
import pathlib
import struct
from collections.abc import Iterable, Iterator

import numpy as np

import graphics
import nodes
from client import Client
from images import cropped, jpeg, load
from trials import generator

TABLE = pathlib.Path(__file__).resolve().parents[3] / "src/watermark/archive/vocabulary.bin"
WORDS, DIMENSIONS, UNIT = 1024, 32, 127
PARTS_PER_PHOTO = 8
ROUNDS = 20
# From archive/reference.rs and vision/sift/packed.rs.
CHECKSUM_BYTES, SIZE_BYTES, KEYPOINT_BYTES, SCALES_OFFSET = 4, 8, 83, 17
FIRST_KEYPOINTS_PART = 3


def parts(reference: bytes) -> Iterator[bytes]:
    while reference:
        end = 4 + struct.unpack_from("<I", reference)[0]
        yield reference[4:end]
        reference = reference[end:]


def descriptors(reference: bytes) -> np.ndarray:
    """Returns a row for each keypoint of the first layer."""
    packed = list(parts(reference))[FIRST_KEYPOINTS_PART]
    rows = np.frombuffer(packed, np.uint8, offset=SIZE_BYTES).reshape(-1, KEYPOINT_BYTES)[:, SCALES_OFFSET:]
    scales, codes = rows[:, :2] / 255, rows[:, 2:]
    values = np.hstack([(codes >> 4) * scales[:, :1] / 15, ((codes & 15) - 7.0) * scales[:, 1:] / 7])
    return (values / np.linalg.norm(values, axis=1, keepdims=True).clip(1e-6)).astype(np.float32)


def projection(covariance: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    components = np.linalg.eigh(covariance)[1][:, -DIMENSIONS:]
    rotation = np.linalg.qr(rng.standard_normal((DIMENSIONS, DIMENSIONS)))[0]
    return np.rint(components @ rotation * UNIT)


def k_means(points: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    centroids = points[rng.choice(len(points), WORDS, replace=False)]
    for _ in range(ROUNDS):
        offsets = (centroids**2).sum(1) / 2
        words = np.concatenate([(some @ centroids.T - offsets).argmax(1) for some in np.array_split(points, 64)])
        for word in np.unique(words):
            centroids[word] = points[words == word].mean(0)
    return centroids


def train(references: Iterable[bytes]) -> bytes:
    rng = generator(1, "vocabulary")
    sums, differences = np.hsplit(np.vstack([descriptors(reference) for reference in references]), 2)
    # Mirroring negates the differences, so their mean is 0.
    projections = [projection(np.cov(sums.T), rng), projection(differences.T @ differences, rng)]
    centroids = k_means((sums @ projections[0]).astype(np.float32), rng)
    return np.concatenate([it.ravel() for it in (*projections, np.rint(centroids.T))]).astype(np.int8).tobytes()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("--photos", type=pathlib.Path, required=True, metavar="DIR", help="JPEGs")
    options = parser.parse_args()
    with nodes.single_node(options.binary) as node:
        client, rng = Client.of(node), generator(1, "parts")
        for photo in map(load, sorted(options.photos.glob("*.jpg"))):
            for _ in range(PARTS_PER_PHOTO):
                client.mark(jpeg(cropped(photo, rng.uniform(0.15, 1), *rng.random(2))), "anna")
        for kind in graphics.KINDS:
            client.mark(graphics.write(kind, client.directory, 0).read_bytes(), "anna")
        files = sorted(pathlib.Path(node.data_dir).glob("references/" + "[0-9a-f]" * 64))
        TABLE.write_bytes(train(file.read_bytes()[CHECKSUM_BYTES:] for file in files))


if __name__ == "__main__":
    main()
