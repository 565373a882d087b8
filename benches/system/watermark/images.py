"""Encodes, decodes and scales images. An image is an array of BGR pixels; a file is its encoded bytes."""

import cv2
import numpy as np
from PIL import Image

cv2.setNumThreads(1)


def rounded(image):
    return image if image.dtype == np.uint8 else np.clip(np.rint(image), 0, 255).astype(np.uint8)


def encode(image, extension, *options):
    return cv2.imencode(extension, rounded(image), options)[1].tobytes()


def jpeg(image, quality=90):
    return encode(image, ".jpg", cv2.IMWRITE_JPEG_QUALITY, quality)


def png(image):
    return encode(image, ".png", cv2.IMWRITE_PNG_COMPRESSION, 1)


def bmp(image):
    """Returns the cheapest lossless file."""
    return encode(image, ".bmp")


def extension_of(file):
    return {b"\xff\xd8": ".jpg", b"\x89P": ".png", b"BM": ".bmp", b"RI": ".webp"}.get(file[:2], ".avif")


def decode(file):
    """Returns the image. Transparent parts become white, as on a web page."""
    data = np.frombuffer(file, np.uint8)
    if extension_of(file) == ".jpg":
        return cv2.imdecode(data, cv2.IMREAD_COLOR)
    image = cv2.imdecode(data, cv2.IMREAD_UNCHANGED)
    if image.ndim == 2:
        return cv2.cvtColor(image, cv2.COLOR_GRAY2BGR)
    if image.shape[2] == 4:
        return rounded(255 - (255 - image[..., :3]) * (image[..., 3:] / np.float32(255)))
    return image


def load(path):
    return decode(path.read_bytes())


def to_pil(image):
    return Image.fromarray(cv2.cvtColor(image, cv2.COLOR_BGR2RGB))


def from_pil(image):
    return cv2.cvtColor(np.asarray(image.convert("RGB")), cv2.COLOR_RGB2BGR)


def resized(image, width, height):
    method = cv2.INTER_AREA if width < image.shape[1] else cv2.INTER_CUBIC
    return cv2.resize(image, (round(width), round(height)), interpolation=method)


def scaled(image, factor):
    return resized(image, image.shape[1] * factor, image.shape[0] * factor)


def fitted(image, width, height=None):
    """Scales up or down to fit into a rectangle, or into a square if there is no height."""
    return scaled(image, min(width / image.shape[1], (height or width) / image.shape[0]))


def filled(image, width, height):
    """Scales and crops to fill a rectangle."""
    image = scaled(image, max(width / image.shape[1], height / image.shape[0]))
    x, y = (image.shape[1] - width) // 2, (image.shape[0] - height) // 2
    return image[y : y + height, x : x + width].copy()


def cropped(image, area, left=0.6, top=0.4):
    """Keeps this share of the area. `left` and `top` say how much of the lost part lies there: 0.5 keeps the centre."""
    height, width = (int(length * area**0.5) for length in image.shape[:2])
    y, x = int((image.shape[0] - height) * top), int((image.shape[1] - width) * left)
    return image[y : y + height, x : x + width]
