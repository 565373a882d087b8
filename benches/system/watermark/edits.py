"""Ordinary edits of an image. An edit is a list of steps; each takes and returns an image."""

import cv2
import numpy as np

import images


class Compress:
    def __init__(self, *format_and_options):
        self.encode = lambda image: images.encode(image, *format_and_options)

    def __call__(self, image):
        return images.decode(self.encode(image))


def jpeg(quality):
    return Compress(".jpg", cv2.IMWRITE_JPEG_QUALITY, quality)


def webp(quality):
    return Compress(".webp", cv2.IMWRITE_WEBP_QUALITY, quality)


def resize(across, down=None):
    """Scales by these factors."""
    down = down or across
    method = cv2.INTER_AREA if min(across, down) < 1 else cv2.INTER_CUBIC
    return lambda image: cv2.resize(image, None, fx=across, fy=down, interpolation=method)


def fit(side):
    """Scales down until the long side has at most this many pixels."""

    def step(image):
        factor = side / max(image.shape[:2])
        return resize(factor)(image) if factor < 1 else image

    return step


def crop(area, left=0.5, top=0.5):
    return lambda image: images.cropped(image, area, left, top)


def rotate(degrees):
    """Rotates the image and cuts off the corners that this leaves empty."""

    def step(image):
        height, width = image.shape[:2]
        rotation = cv2.getRotationMatrix2D((width / 2, height / 2), degrees, 1)
        rotated = cv2.warpAffine(image, rotation, (width, height), flags=cv2.INTER_CUBIC)
        lost = 1.1 * np.sin(np.radians(abs(degrees))) * max(height, width) / min(height, width)
        return crop(max(1 - lost, 0.3) ** 2)(rotated)

    return step


def tones(change):
    """Applies `change` to each brightness, from 0 to 1."""
    table = np.clip(255 * change(np.arange(256) / 255), 0, 255).astype(np.uint8)
    return lambda image: cv2.LUT(image, table)


def grey(image):
    return cv2.cvtColor(cv2.cvtColor(image, cv2.COLOR_BGR2GRAY), cv2.COLOR_GRAY2BGR)


def blur(radius):
    return lambda image: cv2.GaussianBlur(image, (0, 0), radius)


def noise(strength):
    def step(image):
        grain = strength * np.random.default_rng(1).standard_normal(image.shape, np.float32)
        return np.clip(image + grain, 0, 255).astype(np.uint8)

    return step


def screenshot(scale=0.7371, left=61.37, top=88.61):
    """Shows the image in a window, scaled by an odd factor and shifted by a fraction of a pixel."""

    def step(image):
        shown = fit(1400)(image)
        height, width = (int(length * scale) for length in shown.shape[:2])
        window = np.full((height + 150, width + 120, 3), 32, np.uint8)
        window[:40] = 225
        position = np.float32([[scale, 0, left], [0, scale, top]])
        return cv2.warpAffine(
            shown, position, window.shape[1::-1], dst=window, flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_TRANSPARENT
        )

    return step


def perspective(share):
    """Moves three corners inwards by up to this share of the width and height."""

    def step(image):
        height, width = image.shape[:2]
        corners = np.float32([[0, 0], [1, 0], [1, 1], [0, 1]])
        moved = corners + share * np.float32([[1, 1], [-0.3, 0], [0, -0.7], [0, 0]])
        size = np.float32([width, height])
        homography = cv2.getPerspectiveTransform(corners * size, moved * size)
        return cv2.warpPerspective(image, homography, (width, height), flags=cv2.INTER_CUBIC)

    return step


def mirror(image):
    return image[:, ::-1]


EVERYDAY = {
    "untouched": [],
    "JPEG 90": [jpeg(90)],
    "JPEG 70": [jpeg(70)],
    "JPEG 50": [jpeg(50)],
    "WebP 75": [webp(75)],
    "resize to 50 %": [resize(0.5)],
    "resize to 75 %": [resize(0.75)],
    "resize to 150 %": [resize(1.5)],
    "crop to 50 % of the area": [crop(0.5, 0.3, 0.7)],
    "crop to 25 %": [crop(0.25, 0.6, 0.4)],
    "screenshot": [screenshot()],
    "social network (1,080 px, JPEG 70)": [fit(1080), jpeg(70)],
    "messenger (JPEG twice, 1,280 px)": [fit(1600), jpeg(80), fit(1280), jpeg(60)],
}

HARDER = {
    "JPEG 30": [jpeg(30)],
    "JPEG 10": [jpeg(10)],
    "WebP 30": [webp(30)],
    "resize to 25 %": [resize(0.25)],
    "crop to 10 %": [crop(0.1, 0.45, 0.55)],
    "rotate by 2°": [rotate(2)],
    "rotate by 10°": [rotate(10)],
    "rotate by 90°": [np.rot90],
    "brighter by 40 levels": [tones(lambda b: b + 40 / 255)],
    "contrast 60 %": [tones(lambda b: 0.5 + 0.6 * (b - 0.5))],
    "contrast 150 %": [tones(lambda b: 0.5 + 1.5 * (b - 0.5))],
    "gamma 1.6": [tones(lambda b: b**1.6)],
    "grey": [grey],
    "blur 1.5 px": [blur(1.5)],
    "blur 3 px": [blur(3)],
    "median 5 px": [lambda image: cv2.medianBlur(image, 5)],
    "noise of 10 levels": [noise(10)],
    "height 95 %": [resize(1, 0.95)],
    "perspective 1.5 %": [perspective(0.015)],
    "mirror": [mirror],
    "mirror, crop to 50 %": [mirror, crop(0.5, 0.3, 0.7)],
    "screenshot, crop to 50 %, JPEG 60": [screenshot(), crop(0.5), jpeg(60)],
    "crop to 25 %, half size, JPEG 50": [crop(0.25, 0.6, 0.4), resize(0.5), jpeg(50)],
}

ALL = EVERYDAY | HARDER


def apply(steps, image):
    for step in steps:
        image = step(image)
    return np.ascontiguousarray(image)


def edited_file(steps, image):
    """Returns the file that the last step writes, or a lossless file if that step does not compress."""
    if steps and isinstance(steps[-1], Compress):
        return steps[-1].encode(apply(steps[:-1], image))
    return images.bmp(apply(steps, image))
