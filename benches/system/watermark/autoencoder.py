"""Passes an image through the autoencoder of Stable Diffusion, as every editor that is based on diffusion does.

It downloads the model from Hugging Face. Its packages take gigabytes, so requirements.txt does not list them.
"""

import functools
import importlib.util
from collections.abc import Callable

import numpy as np

import images

MODEL = "stabilityai/sd-vae-ft-mse"
# The long sides at which the editors work.
SIDES = (512, 768)
JPEG_QUALITY = 70
# Each value of the latent image stands for a square of this many pixels.
LATENT_PIXELS = 8


def missing_packages() -> list[str]:
    return [name for name in ("torch", "diffusers") if not importlib.util.find_spec(name)]


@functools.cache
def model() -> Callable:
    from diffusers import AutoencoderKL

    return AutoencoderKL.from_pretrained(MODEL).eval().requires_grad_(False)


def leak(image: np.ndarray, side: int) -> bytes:
    """Scales the image to this long side, encodes and decodes it, and saves it as a JPEG."""
    import torch

    scale = side / max(image.shape) / LATENT_PIXELS
    height, width = (LATENT_PIXELS * round(length * scale) for length in image.shape[:2])
    rgb = images.resized(image, width, height)[..., ::-1] / np.float32(127.5) - 1
    decoded = model()(torch.from_numpy(rgb).permute(2, 0, 1)[None]).sample[0]
    return images.jpeg(127.5 * (decoded.permute(1, 2, 0).numpy()[..., ::-1] + 1), JPEG_QUALITY)
