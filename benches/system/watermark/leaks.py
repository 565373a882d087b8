"""Everyday ways in which an image leaks. `KINDS` lists them.

Each takes the image, a random generator, and the paths of unrelated photos. It returns the leaked file.
"""

import importlib
import io
import shutil
import subprocess
from functools import partial

import cv2
import numpy as np
from PIL import ImageDraw, features

from browser import BINARY as CHROMIUM
from browser import browser
from graphics import colour, words
from images import bmp, decode, filled, fitted, from_pil, jpeg, load, resized, to_pil


def missing_tools():
    """Returns what must be installed before all leaks can be made."""
    missing = [f"the program {name}" for name in (CHROMIUM, "ffmpeg", "pdftoppm") if not shutil.which(name)]
    for name in ("augly.image", "pilgram"):
        try:
            importlib.import_module(name)
        except ImportError as error:
            missing.append(f"the Python package {name} ({error})")
    return missing + ([] if features.check("avif") else ["Pillow with AVIF"])


def centred(canvas, image):
    height, width = image.shape[:2]
    x, y = (canvas.shape[1] - width) // 2, (canvas.shape[0] - height) // 2
    canvas[y : y + height, x : x + width] = image
    return canvas


def unrelated(rng, others, width, height):
    return filled(load(others[rng.integers(len(others))]), width, height)


def messenger(image, rng, others):
    return jpeg(fitted(image, 1280), 72)


def meme(image, rng, others):
    """Adds captions and four stickers."""
    image = to_pil(fitted(image, 900))
    (width, height), pen = image.size, ImageDraw.Draw(image)
    for y in (0.1, 0.9):
        caption = words(rng, 3).upper()
        pen.text((width / 2, height * y), caption, anchor="mm", font_size=width // 12,
                 stroke_width=5, stroke_fill="black")
    for x, y in rng.uniform(0.15, 0.85, (4, 2)):
        pen.regular_polygon((x * width, y * height, 90), 7, fill=colour(rng), outline="white", width=6)
    return jpeg(from_pil(image), 75)


def instagram(image, rng, others):
    """Crops to a square, and applies a colour filter."""
    import pilgram

    colour_filter = getattr(pilgram, rng.choice(["clarendon", "gingham", "lark", "lofi", "valencia", "xpro2"]))
    return jpeg(from_pil(colour_filter(to_pil(filled(image, 1080, 1080)))), 75)


def story_crop(image, rng, others):
    return jpeg(filled(image, 1080, 1920), 75)


def story_padded(image, rng, others):
    canvas = resized(cv2.GaussianBlur(filled(image, 135, 240), (0, 0), 5), 1080, 1920)
    return jpeg(centred(canvas, fitted(image, 972, 1728)), 75)


def collage(image, rng, others, side=700, gap=12):
    """Puts the image into a grid with three unrelated photos."""
    canvas, place = np.full((2 * side + 3 * gap, 2 * side + 3 * gap, 3), 255, np.uint8), rng.integers(4)
    for i in range(4):
        x, y = gap + i % 2 * (side + gap), gap + i // 2 * (side + gap)
        tile = filled(image, side, side) if i == place else unrelated(rng, others, side, side)
        canvas[y : y + side, x : x + side] = tile
    return jpeg(canvas, 85)


def stretch(image, rng, others):
    """Stretches as from 4:3 to 16:9."""
    image = fitted(image, 1280)
    return jpeg(resized(image, image.shape[1] * 4 / 3, image.shape[0]), 85)


def avif(image, rng, others):
    file = io.BytesIO()
    to_pil(fitted(image, 1280)).save(file, "AVIF", quality=50, speed=9, max_threads=1)
    return file.getvalue()


def brighter(image, rng, others):
    return jpeg(cv2.convertScaleAbs(fitted(image, 1600), alpha=1.05), 85)


def pipe(command, data):
    return subprocess.run(command.split(), input=data, capture_output=True, check=True).stdout


def video(image, rng, others):
    """Returns the last frame of a short 720p H.264 clip with x264's default quality."""
    frame = centred(np.zeros((720, 1280, 3), np.uint8), fitted(image, 1280, 720))
    raw = "-f rawvideo -pix_fmt bgr24 -s 1280x720"
    h264 = "-c:v libx264 -threads 1 -preset veryfast -crf 23 -pix_fmt yuv420p"
    clip = pipe(f"ffmpeg -v error {raw} -i - {h264} -f h264 -", frame.tobytes() * 6)
    frames = pipe(f"ffmpeg -v error -i - {raw} -", clip)
    return bmp(np.frombuffer(frames[-frame.size :], np.uint8).reshape(frame.shape))


def augly(image, rng, others, name):
    """Applies an edit of the AugLy package."""
    import augly.image

    np.float = float  # AugLy 1.0 needs this old name.
    settings = {"seed": int(rng.integers(1000))} if name == "perspective_transform" else {}
    return jpeg(from_pil(getattr(augly.image, name)(to_pil(fitted(image, 1080)), **settings)), 85)


def teasers(rng, others, count, width):
    style = f"width:{width}px;height:{width * 2 // 3}px;object-fit:cover"
    chosen = rng.permutation(len(others))[:count]
    return "".join(f"<img src='{others[i].as_uri()}' style='{style}'><p>{words(rng, 8)}</p>" for i in chosen)


def web(image, rng, others, side, second=None):
    """Returns a 1920 x 1080 screenshot of a news page. The site serves JPEGs of 1,600 pixels."""
    shown = [image] if second is None else [image, second]
    figures = "".join(
        f"<img src=FILE{i} style='float:left;margin:0 20px 12px 0;max-width:{side}px;max-height:{side}px'>"
        for i in range(len(shown))
    )
    html = (
        f"<div style='background:#234;color:white;padding:18px'>{words(rng, 14)}</div>"
        f"<div style='display:flex;gap:50px;margin:20px 130px'>"
        f"<div style='width:260px'>{teasers(rng, others, 4, 260)}</div>"
        f"<div style='flex:1'><h1>{words(rng, 7)}</h1><p>{words(rng, 40)}</p>{figures}{words(rng, 700)}</div>"
        f"<div style='width:320px'>{teasers(rng, others, 4, 320)}</div></div>"
    )
    browser().show(html, 1920, 1080, files=[jpeg(fitted(each, 1600), 85) for each in shown])
    return browser().screenshot()


def feed(image, rng, others):
    """Returns a 1170 x 2532 screenshot of a phone's feed."""
    theme = rng.choice(["background:white", "background:black;color:#eee"])
    html = (
        f"<div style='{theme};padding:0 16px 400px 64px;margin-top:-70px'>{teasers(rng, others, 1, 310)}<hr>"
        f"<b>{words(rng, 2)}</b><p>{words(rng, 12)}</p>"
        f"<img src=FILE0 style='max-width:310px;max-height:400px;border-radius:14px'>"
        f"<p>{words(rng, 4)}</p><hr>{teasers(rng, others, 2, 310)}</div>"
    )
    browser().show(html, 390, 844, density=3, files=[jpeg(fitted(image, 1200), 85)])
    return browser().screenshot()


def feed_forwarded(image, rng, others):
    return jpeg(fitted(decode(feed(image, rng, others)), 1600), 75)


def pdf_page(image, rng, others):
    """Returns a PDF page with a figure of 12 cm, rendered at 144 dpi."""
    html = (
        f"<div style='padding:70px;width:676px'><div style='height:220px;overflow:hidden'>{words(rng, 100)}</div>"
        f"<center><img src=FILE0 style='max-width:454px;max-height:454px'></center><p>{words(rng, 130)}</p></div>"
    )
    browser().show(html, 816, 1056, files=[jpeg(fitted(image, 1040), 85)])
    return bmp(decode(pipe("pdftoppm -r 144 -singlefile -", browser().pdf())))


def printed(image, rng):
    image = cv2.GaussianBlur(fitted(image, 1600), (0, 0), 0.8)
    image = image * np.float32(0.84) + 22 + 4 * rng.standard_normal(image.shape[:2] + (1,), np.float32)
    paper = np.full((image.shape[0] + 140, image.shape[1] + 140, 3), 236, np.uint8)
    return centred(paper, image.clip(0, 255).astype(np.uint8))


def on_monitor(image, rng):
    monitor = np.full((1160, 2000, 3), 12, np.uint8)
    monitor[40:-40, 40:-40], monitor[40:76, 40:-40] = 45, 205
    cv2.putText(monitor, words(rng, 7), (60, 66), cv2.FONT_HERSHEY_SIMPLEX, 0.7, (20, 20, 20))
    return centred(monitor, fitted(image, 1860, 980))


def camera(image, rng, others, degrees, paper=False, size=(2048, 1536)):
    """Simulates a phone's photo of a monitor or a print, taken at this angle."""
    plane = printed(image, rng) if paper else on_monitor(image, rng)
    plane_h, plane_w = plane.shape[:2]
    w, h = size[::-1] if plane_h > plane_w else size
    # Perspective.
    axis, focal = rng.uniform(0, 2 * np.pi), 0.8 * max(w, h)
    roll = cv2.Rodrigues(np.radians([0, 0, rng.uniform(-4, 4)]))[0]
    rotation = roll @ cv2.Rodrigues(np.radians(degrees) * np.array([np.cos(axis), np.sin(axis), 0]))[0]
    distance = focal * max(plane_w / w, plane_h / h) / rng.uniform(0.75, 0.92)
    homography = (
        np.array([[focal, 0, w / 2], [0, focal, h / 2], [0, 0, 1]])
        @ np.column_stack([rotation[:, :2], [*rng.uniform(-40, 40, 2), distance]])
        @ [[1, 0, -plane_w / 2], [0, 1, -plane_h / 2], [0, 0, 1]]
    )
    # Lens distortion. Smooth functions are computed for coarse cells, and then enlarged.
    axes = [((np.arange(n // 16) + 0.5) * n / (n // 16) - 0.5).astype(np.float32) for n in (w, h)]
    cells, centre = np.stack(np.meshgrid(*axes), -1), np.float32([w / 2, h / 2])
    radius2 = ((cells - centre) ** 2).sum(-1, keepdims=True) / (centre @ centre)
    undistorted = centre + (cells - centre) * (1 + float(rng.uniform(-0.02, 0.02)) * radius2)
    source = cv2.resize(cv2.perspectiveTransform(undistorted, np.linalg.inv(homography)), (w, h))
    background = resized(unrelated(rng, others, w // 6, h // 6), w, h) // 2
    shot = cv2.remap(plane, source, None, cv2.INTER_LINEAR, background, cv2.BORDER_TRANSPARENT)
    # Tone curve, white balance and focus.
    tones = 8 + 236 * np.linspace(0, 1, 256)[:, None, None] ** rng.uniform(0.85, 1.2) * rng.uniform(0.92, 1.04, 3)
    shot = cv2.GaussianBlur(cv2.LUT(shot, tones.astype(np.float32)), (0, 0), rng.uniform(0.8, 1.4))
    if not paper:
        # Moiré: the monitor's pixel grid is finer than the photo can show.
        depth = cv2.inRange(source, (40, 40), (plane_w - 40, plane_h - 40)) * np.float32(rng.uniform(0.015, 0.04) / 255)
        columns, rows = cv2.split((source - np.floor(source)) * np.float32(2 * np.pi))
        rows = np.cos(rows) / 2
        shot *= cv2.merge([1 + depth * (np.cos(columns + i * 2.1) + rows) for i in range(3)])

    def distance2(point):
        return (((cells - point) / max(w, h)) ** 2).sum(-1).astype(np.float32)

    # Vignetting, glare, sensor noise and sharpening.
    shade = cv2.resize(1 - 0.6 * distance2(centre), (w, h))
    spot = np.exp(-distance2(rng.uniform(0.2, 0.8, 2) * (w, h)) / 0.02)
    glare = cv2.resize(spot, (w, h)) * float(rng.uniform(15, 55))
    shot = shot * cv2.merge([shade] * 3) + cv2.merge([glare + 2.5 * rng.standard_normal((h, w), np.float32)] * 3)
    return jpeg(cv2.addWeighted(shot, 1.4, cv2.GaussianBlur(shot, (7, 7), 1.3), -0.4, 0, dtype=cv2.CV_8U), 85)


def camera_forwarded(image, rng, others):
    """Also removes noise as a phone does, and forwards the photo by a messenger."""
    return jpeg(fitted(cv2.bilateralFilter(decode(camera(image, rng, others, 20)), 5, 20, 2), 1600), 75)


CAMERA_KINDS = {
    "screen-5": partial(camera, degrees=5),
    "screen-20": partial(camera, degrees=20),
    "screen-35": partial(camera, degrees=35),
    "print-15": partial(camera, degrees=15, paper=True),
    "screen-forwarded": camera_forwarded,
}
KINDS = {
    "messenger": messenger,
    "meme": meme,
    "instagram": instagram,
    "story-crop": story_crop,
    "story-padded": story_padded,
    "collage": collage,
    "stretch": stretch,
    "brighter": brighter,
    "avif": avif,
    "video": video,
    "pdf-page": pdf_page,
    "web-720": partial(web, side=720),
    "web-400": partial(web, side=400),
    "feed": feed,
    "feed-forwarded": feed_forwarded,
    "augly-screenshot": partial(augly, name="overlay_onto_screenshot"),
    "augly-perspective": partial(augly, name="perspective_transform"),
    **CAMERA_KINDS,
}
