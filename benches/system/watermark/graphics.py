"""Draws images that are not photos. Each function in `KINDS` takes a random generator and returns a PIL image."""

import io
import pathlib

import cv2
import numpy as np
from PIL import Image, ImageDraw

from browser import browser

ASSETS = pathlib.Path(__file__).resolve().parents[3] / "assets"
WORDS = ("the of and to in for with plan launch market price quarter growth budget team review supplier contract "
         "design risk customer revenue schedule draft region forecast product margin approved second board").split()


def words(rng, count):
    return " ".join(rng.choice(WORDS, count)).capitalize()


def colour(rng, low=30, high=230):
    return tuple(int(v) for v in rng.integers(low, high, 3))


def canvas(size, fill, mode="RGB"):
    image = Image.new(mode, size, fill)
    return image, ImageDraw.Draw(image)


def slide(rng):
    image, pen = canvas((1920, 1080), "white")
    pen.text((120, 90), words(rng, 5), fill=(20, 40, 90), font_size=76)
    pen.rectangle((120, 200, 1800, 206), fill=colour(rng))
    for y in range(300, 860, 120):
        pen.ellipse((130, y + 20, 148, y + 38), fill="black")
        pen.text((180, y), words(rng, rng.integers(5, 10)), fill=(40, 40, 40), font_size=46)
    pen.text((120, 1010), "Confidential", fill="grey", font_size=24)
    return image


def page(rng):
    image, pen = canvas((1654, 2339), "white")
    pen.text((170, 170), words(rng, 4), fill="black", font_size=54)
    for y in range(300, 2130, 42):
        line = words(rng, 20)
        while pen.textlength(line, font_size=29) > 1320:
            line = line.rsplit(" ", 1)[0]
        pen.text((170, y), line if rng.random() > 0.13 else "", fill="black", font_size=29)
    return image


def chart(rng):
    image, pen = canvas((1600, 1200), "white")
    pen.text((150, 50), words(rng, 6), fill="black", font_size=46)
    for i in range(10):
        pen.line((150, 1080 - i * 100, 1520, 1080 - i * 100), fill=(220, 220, 220), width=2)
        pen.text((80, 1065 - i * 100), str(i * 20), fill="black", font_size=26)
    fills = [colour(rng), colour(rng)]
    for x in range(190, 1450, 165):
        for i, fill in enumerate(fills):
            pen.rectangle((x + i * 60, rng.integers(200, 900), x + i * 60 + 54, 1080), fill=fill)
        pen.text((x, 1100), words(rng, 1), fill="black", font_size=26)
    return image


def dark_ui(rng):
    image, pen = canvas((1920, 1200), (24, 25, 28))
    pen.rectangle((0, 0, 300, 1200), fill=(36, 38, 43))
    for y in range(60, 800, 56):
        pen.text((36, y), words(rng, 2), fill=(190, 195, 205), font_size=22)
    for x in (340, 860, 1380):
        for y in (60, 430, 800):
            pen.rounded_rectangle((x, y, x + 490, y + 340), 14, fill=(44, 47, 54))
            pen.text((x + 24, y + 20), words(rng, 3), fill="white", font_size=28)
            line = [(x + 24 + i * 40, y + int(rng.integers(110, 310))) for i in range(12)]
            pen.line(line, fill=colour(rng, 90, 255), width=3)
    return image


def illustration(rng):
    image, pen = canvas((3600, 2400), (150, 208, 240))
    for y in (1100, 1500, 1900):
        hill = [(x, y + 170 * np.sin(x / 500 + y)) for x in range(0, 3601, 40)]
        pen.polygon(hill + [(3600, 2400), (0, 2400)], fill=colour(rng, 80))
    for x, y, r in rng.integers((300, 500, 130), (3300, 1800, 330), (7, 3)).tolist():
        pen.polygon([(x, y), (x - r, y + 3 * r), (x + r, y + 3 * r)], fill=colour(rng))
        pen.ellipse((x - r, y - r, x + r, y + r), fill=(252, 222, 196), outline="black", width=8)
        pen.chord((x - r, y - r, x + r, y + r), 190, 340, fill=colour(rng), outline="black", width=8)
        for eye in (x - r / 2, x + r / 4):
            pen.ellipse((eye, y, eye + r / 4, y + r / 3), fill=(30, 30, 70))
    return image.reduce(2)


def logo(rng):
    image, pen = canvas((2800, 2000), (0, 0, 0, 0), "RGBA")
    pen.ellipse((900, 200, 1900, 1200), outline=colour(rng), width=130)
    pen.regular_polygon((1400, 700, 300), 3, int(rng.integers(90)), fill=colour(rng))
    pen.text((1400, 1550), words(rng, 2), fill=(20, 30, 60), font_size=320, anchor="mm", stroke_width=8)
    return image.reduce(2)


def product(rng):
    image, pen = canvas((2000, 2000), "white")
    pen.rounded_rectangle((620, 300, 1380, 1700), 110, fill=colour(rng, 70, 170))
    for y, r in ((680, 170), (1250, 270)):
        for part, grey in ((1, 200), (0.92, 35), (0.4, 80)):
            pen.circle((1000, y), r * part, fill=(grey,) * 3)
    pen.text((1000, 410), words(rng, 2), fill=(235, 235, 235), font_size=56, anchor="mm")
    pixels = np.asarray(image, np.float32)
    light = 0.8 + 0.25 * np.cos((np.arange(2000) - 850) / 260)[None, :, None] + rng.normal(0, 0.03, (2000, 2000, 1))
    pixels = np.where(pixels < 255, pixels * light, 255).clip(0, 255).astype(np.uint8)
    return Image.fromarray(cv2.GaussianBlur(pixels, (0, 0), 0.9))


def sky(rng):
    down = np.linspace(0, 1, 1280)[:, None, None] ** 1.6
    pixels = (1 - down) * (35, 75, 160) + down * (250, 190, 140) + rng.normal(0, 0.6, (1280, 1920, 1))
    pixels[np.arange(1280)[:, None] > 1150 + np.cumsum(rng.normal(0, 1.6, 1920))] = (22, 20, 30)
    return Image.fromarray(pixels.round().clip(0, 255).astype(np.uint8))


def article_screenshot(rng):
    links = "".join(f"<p><a href=#>{words(rng, 3)}</a></p>" for _ in range(16))
    browser().show(
        f"<div style='background:#f3f4f6;padding:16px 40px'><b>{words(rng, 2)}</b> "
        f"<input value='{words(rng, 3)}'></div>"
        f"<div style='display:flex;gap:40px;margin:10px 40px'><nav style='flex:0 0 240px'>{links}</nav>"
        f"<div style='font-family:serif'><h1>{words(rng, 6)}</h1>"
        f"<img src='{(ASSETS / 'astronaut.png').as_uri()}' width=300 style='float:right;margin:0 0 12px 20px'>"
        + "".join(f"<p>{words(rng, 80)}.</p><h3>{words(rng, 4)}</h3>" for _ in range(6)),
        1600, 1000,
    )
    return Image.open(io.BytesIO(browser().screenshot()))


def table_screenshot(rng):
    rows = "".join(
        f"<tr style='background:{('white', '#eef2f7')[row % 2]}'><td><input type=checkbox><td>{words(rng, 4)}"
        f"<td>{rng.integers(10**6):,}<td><progress value={rng.random()}></progress><td><button>{words(rng, 1)}</button>"
        for row in range(16)
    )
    browser().show(
        f"<h2 style='background:rgb{colour(rng, 20, 120)};color:white;margin:0;padding:14px 30px'>{words(rng, 4)}</h2>"
        f"<table cellpadding=7 style='margin:24px 3%;width:94%;border-collapse:collapse'>{rows}</table>",
        1280, 800, density=1.5,
    )
    return Image.open(io.BytesIO(browser().screenshot()))


KINDS = [slide, page, chart, dark_ui, illustration, logo, product, sky, article_screenshot, table_screenshot]


def write(kind, directory, seed):
    """Draws one graphic, and returns its path."""
    path = directory / (kind.__name__ + (".jpg" if kind in (product, sky) else ".png"))
    kind(np.random.default_rng([seed, KINDS.index(kind)])).save(path, quality=90)
    return path
