#!/usr/bin/env python3
"""Writes the seeds in host_image. Needs pillow.

The seeds in decode are too small for a watermark. These are just large enough, and have at most
4096 bytes, which is the limit of `make fuzz`.
"""

from pathlib import Path

from PIL import ExifTags, Image, ImageDraw

SEEDS = Path(__file__).resolve().parent
SIZE = (256, 64)

photo = Image.open(SEEDS.parents[1] / "assets" / "dandelions.jpg").resize(SIZE)
photo.info.clear()
turned = Image.Exif()
turned[ExifTags.Base.Orientation] = 6
logo = Image.new("RGBA", SIZE)
ImageDraw.Draw(logo).ellipse((8, 8, 120, 56), fill="navy")
ImageDraw.Draw(logo).rectangle((140, 16, 240, 48), fill=(255, 160, 0, 128))

out = SEEDS / "host_image"
photo.save(out / "turned.jpg", quality=30, exif=turned)
photo.convert("L").save(out / "progressive.jpg", quality=30, progressive=True)
photo.save(out / "lossy.webp", quality=20)
photo.quantize(4).save(out / "palette.png")
logo.save(out / "logo.png")
logo.save(out / "logo.webp", lossless=True)
