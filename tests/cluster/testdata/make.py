#!/usr/bin/env python3
"""Writes the images in this directory. Needs Pillow, pillow-heif and cjxl."""

import pathlib
import subprocess

import pillow_heif
from PIL import Image

HERE = pathlib.Path(__file__).parent
PHOTO = HERE.parents[2] / "assets" / "astronaut.png"

pillow_heif.register_heif_opener()
Image.open(PHOTO).save(HERE / "photo.heic", quality=40)
Image.open(PHOTO).save(HERE / "photo.avif", quality=50)
subprocess.run(["cjxl", "--quiet", "--distance=3", PHOTO, HERE / "photo.jxl"], check=True)
