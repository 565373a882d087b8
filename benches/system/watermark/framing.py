"""Forgeries from a small image that the victim has published, and real leaks that resemble them. Begin with `cases`."""

import functools

import cv2
import numpy as np

from attacks import non_local_means, posted
from images import decode, fitted, jpeg, load, resized
from trials import Case

# The long sides of the published images, in pixels.
SMALL_SIDES = (200, 260, 400)
LARGE_SIDES = (640, 1080)
TEASER_SIDE = 640
# The parts that the victim has published: the ends of their rows and of their columns, as shares of
# the image.
TEASERS = {
    "a tenth in the centre": ((0.34, 0.66), (0.34, 0.66)),
    "a quarter in a corner": ((0.5, 1), (0, 0.5)),
    "a strip": ((0.28, 0.45), (0, 1)),
    "one half": ((0, 1), (0.42, 0.92)),
}


def with_thumbnail(base, victim, side, gain=1):
    """Gives `base` the low frequencies of the victim's copy, as it was published."""
    thumbnail, base = np.float32(decode(jpeg(fitted(victim, side), 80))), np.float32(base)
    return base + gain * resized(thumbnail - resized(base, *thumbnail.shape[1::-1]), *base.shape[1::-1])


# Each gets the original, the forger's copy, and a function that adds the victim's thumbnail to an
# image.
FORGERIES = {
    "own copy": lambda original, own, add: jpeg(add(own), 80),
    "own copy, amplified, 1,280 pixels": lambda original, own, add: jpeg(fitted(add(own, gain=1.5), 1280), 80),
    "the original": lambda original, own, add: jpeg(add(original), 85),
    "the original, without the coarsest part": lambda original, own, add: jpeg(without_coarse(original, add), 85),
    "the original, posted": lambda original, own, add: jpeg(posted(add(original))),
}
# Real leaks that have lost much of their watermark's detail.
REAL_LEAKS = {
    **{f"{side} pixels": lambda image, side=side: jpeg(fitted(image, side), 80)
       for side in (260, 340, 400, 480, 640)},
    "400 pixels, enlarged and sharpened": lambda image: jpeg(sharpened(fitted(fitted(image, 400), 1080))),
    "JPEG 20": lambda image: jpeg(image, 20),
    "denoised, posted": lambda image: jpeg(non_local_means(fitted(image, 1080)), 70),
}


def sharpened(image):
    return cv2.addWeighted(image, 2, cv2.GaussianBlur(image, (0, 0), 2), -1, 0)


def without_coarse(original, add):
    """Adds the victim's thumbnail twice as strongly, but only the upper half of its frequencies."""
    change = add(original) - original
    coarse = fitted(change, add.keywords["side"] / 2)
    return original + 2 * (change - resized(coarse, *original.shape[1::-1]))


def with_teaser(base, victim, part):
    """Gives one part of `base` the low frequencies of that part of the victim's copy, as it was published."""
    (top, bottom), (left, right) = (np.int32(np.multiply(ends, length))
                                    for ends, length in zip(part, base.shape[:2], strict=True))
    area, result = np.s_[top:bottom, left:right], np.float32(base)
    result[area] = with_thumbnail(base[area], victim[area], TEASER_SIDE)
    return result


def is_teaser(row):
    return row.startswith("frame from a teaser")


def forgery_row(name, side):
    return f"frame from {side} pixels: {name}"


def is_forgery_from(sides, row):
    return row in {forgery_row(name, side) for name in FORGERIES for side in sides}


def cases(copies, photo):
    """Yields the leaks of one photo. The last of `copies` is the victim's, and the first the forger's."""
    original, own, victim = load(photo), copies[0].image(), copies[-1].image()
    for side in SMALL_SIDES + LARGE_SIDES:
        add = functools.partial(with_thumbnail, victim=victim, side=side)
        for name, forge in FORGERIES.items():
            guilty = copies[:1] if name.startswith("own copy") else []
            make = functools.partial(forge, original, own, add)
            yield Case(forgery_row(name, side), make, guilty, [photo], copies[-1:])
    for name, part in TEASERS.items():
        forged = functools.partial(with_teaser, original, victim, part)
        for suffix, make in (("", lambda forged=forged: jpeg(forged(), 85)),
                             (", posted", lambda forged=forged: jpeg(posted(forged())))):
            yield Case(f"frame from a teaser: {name}{suffix}", make, [], [photo], copies[-1:])
    for name, leak in REAL_LEAKS.items():
        yield Case(f"real: {name}", functools.partial(leak, victim), copies[-1:], [photo])
