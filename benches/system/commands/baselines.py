"""The baselines for images: what other programs take for the part of the work that no feature can avoid."""

import os
import pathlib

import cv2

from cases import Baseline
from timing import Timing, require, timed, timed_call

# The quality of each lossy encoder.
QUALITY = "90"
STEGHIDE_SECRET_BYTES = 2000
LIST_RECIPIENTS = 10


def scratch(image: pathlib.Path, extension: str) -> pathlib.Path:
    """Returns a path for a result. It does not exist, because freeing an old file would take time."""
    path = image.with_name(f"baseline.{extension}")
    path.unlink(missing_ok=True)
    return path


def decode_jpeg(image: pathlib.Path) -> Timing:
    return timed("djpeg", "-outfile", os.devnull, image).timing


def decode_directory(directory: pathlib.Path) -> Timing:
    return sum(map(decode_jpeg, directory.iterdir()), Timing())


def encode_jpeg(pixels: pathlib.Path) -> Timing:
    return timed("cjpeg", "-quality", QUALITY, "-outfile", scratch(pixels, "jpg"), pixels).timing


def encode_webp(pixels: pathlib.Path) -> Timing:
    return timed("cwebp", "-q", QUALITY, pixels, "-o", scratch(pixels, "webp")).timing


def recode_jpeg(image: pathlib.Path) -> Timing:
    # Writing the pixels is not timed, because it would add a third to the time.
    pixels = scratch(image, "ppm")
    timed("djpeg", "-outfile", pixels, image)
    return decode_jpeg(image) + encode_jpeg(pixels)


def recode_jpeg_for_list(image: pathlib.Path) -> Timing:
    return sum((recode_jpeg(image) for _ in range(LIST_RECIPIENTS)), Timing())


def recode_heic(image: pathlib.Path) -> Timing:
    return timed("heif-convert", "-q", QUALITY, image, scratch(image, "jpg")).timing


def recode_avif(image: pathlib.Path) -> Timing:
    # Of the formats that both programs know, JPEG is the fastest.
    return recode_heic(image) + encode_webp(image.with_name("baseline.jpg"))


def recode_webp(image: pathlib.Path) -> Timing:
    pixels = scratch(image, "ppm")
    return timed("dwebp", image, "-ppm", "-o", pixels).timing + encode_webp(pixels)


def recode_jxl(image: pathlib.Path) -> Timing:
    pixels = scratch(image, "ppm")
    return timed("djxl", image, pixels).timing + encode_jpeg(pixels)


def pixels_of(image: pathlib.Path) -> cv2.typing.MatLike:
    pixels = cv2.imread(str(image))
    assert pixels is not None, f"OpenCV cannot read {image}"
    return pixels


def decode_png(image: pathlib.Path) -> Timing:
    return timed_call(lambda: pixels_of(image))


def recode_to_png(image: pathlib.Path) -> Timing:
    result = scratch(image, "png")
    return timed_call(lambda: require(cv2.imwrite(str(result), pixels_of(image)), f"cannot write {result}"))


def steghide_embed(cover: pathlib.Path) -> Timing:
    secret = scratch(cover, "secret")
    secret.write_bytes(os.urandom(STEGHIDE_SECRET_BYTES))
    return timed("steghide", "embed", "-p", "any", "-cf", cover, "-ef", secret, "-sf", scratch(cover, "jpg")).timing


def steghide_extract(cover: pathlib.Path) -> Timing:
    steghide_embed(cover)
    stego = cover.with_name("baseline.jpg")
    return timed("steghide", "extract", "-p", "any", "-sf", stego, "-xf", scratch(cover, "secret")).timing


DECODE_JPEG = Baseline("decode JPEG", decode_jpeg)
DECODE_DIRECTORY = Baseline("decode each JPEG", decode_directory)
DECODE_PNG = Baseline("decode PNG", decode_png)
JPEG_TO_JPEG = Baseline("JPEG to JPEG", recode_jpeg)
JPEG_TO_JPEGS = Baseline(f"JPEG to JPEG, {LIST_RECIPIENTS} times", recode_jpeg_for_list)
HEIC_TO_JPEG = Baseline("HEIC to JPEG", recode_heic)
AVIF_TO_WEBP = Baseline("AVIF to WebP", recode_avif)
WEBP_TO_WEBP = Baseline("WebP to WebP", recode_webp)
JXL_TO_JPEG = Baseline("JPEG XL to JPEG", recode_jxl)
TO_PNG = Baseline("convert to PNG", recode_to_png)
STEGHIDE_EMBED = Baseline("steghide", steghide_embed)
STEGHIDE_EXTRACT = Baseline("steghide", steghide_extract)
