"""Makes the input files from a photo, each when it is first needed."""

import dataclasses
import itertools
import math
import pathlib

from PIL import Image, ImageOps

from timing import timed

DEFAULT_COVER = pathlib.Path(__file__).resolve().parents[3] / "assets/astronaut.png"
# A photo that is this close to the wanted number of pixels keeps its size.
PIXELS_TOLERANCE = 0.05
JPEG_QUALITY = 90
# A leak keeps this share of each side, and is then scaled.
LEAK_CROP = 0.9
LEAK_SCALE = 0.9
LEAK_QUALITY = 75
VERSIONS = 5
# The tiles of one photo stand for 20 different originals.
TILE_COLUMNS = 5
TILE_ROWS = 4
# Pillow writes all other formats. The fast presets keep the preparation short.
ENCODERS = {
    "heic": "heif-enc -q 50 -p preset=ultrafast {source} -o {target}",
    "avif": "heif-enc --avif -q 60 -p speed=9 {source} -o {target}",
    "webp": "cwebp -q 80 {source} -o {target}",
    "jxl": "cjxl --lossless_jpeg=0 -q 90 -e 3 {source} {target}",
}


def has_megapixels(path: pathlib.Path, megapixels: float) -> bool:
    with Image.open(path) as image:
        return image.width * image.height >= megapixels * 1e6 * (1 - PIXELS_TOLERANCE)


@dataclasses.dataclass(frozen=True)
class Photo:
    """A photo at one size. The caller makes sure that `source` is large enough."""

    source: pathlib.Path
    megapixels: float
    directory: pathlib.Path

    def file(self, extension: str) -> pathlib.Path:
        path = self.directory / f"{self.source.name}-{self.megapixels}.{extension}"
        if path.exists():
            return path
        if extension == "jpg":
            self.scaled().save(path, quality=JPEG_QUALITY, subsampling="4:2:0")
        elif extension in ENCODERS:
            timed(*(word.format(source=self.file("jpg"), target=path) for word in ENCODERS[extension].split()))
        else:
            Image.open(self.file("jpg")).save(path, compress_level=1)
        return path

    def versions(self) -> pathlib.Path:
        """Returns a directory of `VERSIONS` versions of the photo, each a few pixels narrower."""
        image = Image.open(self.file("jpg"))
        boxes = [(3 * number, 0, image.width, image.height) for number in range(VERSIONS)]
        return save_parts(image, boxes, self.directory / f"{self.source.name}-{self.megapixels}-versions")

    def tiles(self) -> pathlib.Path:
        """Returns a directory of parts of the photo that do not overlap. They have the scale of `source`."""
        image = Image.open(self.source).convert("RGB")
        width = image.width // TILE_COLUMNS
        height = image.height // TILE_ROWS
        cells = itertools.product(range(TILE_COLUMNS), range(TILE_ROWS))
        boxes = [(x * width, y * height, (x + 1) * width, (y + 1) * height) for x, y in cells]
        return save_parts(image, boxes, self.directory / f"{self.source.name}-tiles")

    def scaled(self) -> Image.Image:
        image = Image.open(self.source).convert("RGB")
        share = self.megapixels * 1e6 / (image.width * image.height)
        if share < 1 - PIXELS_TOLERANCE:
            return ImageOps.scale(image, math.sqrt(share), Image.Resampling.LANCZOS)
        return image


def save_parts(image: Image.Image, boxes: list[tuple[int, int, int, int]], directory: pathlib.Path) -> pathlib.Path:
    if not directory.exists():
        directory.mkdir()
        for number, box in enumerate(boxes):
            image.crop(box).save(directory / f"{number}.jpg", quality=JPEG_QUALITY, subsampling="4:2:0")
    return directory


def leak_of(copy: pathlib.Path) -> pathlib.Path:
    """Returns a JPEG of the copy that is cropped, scaled and compressed again."""
    path = copy.with_suffix(".leak.jpg")
    if not path.exists():
        image = Image.open(copy)
        part = image.crop((0, 0, round(image.width * LEAK_CROP), round(image.height * LEAK_CROP)))
        ImageOps.scale(part, LEAK_SCALE, Image.Resampling.BILINEAR).save(path, quality=LEAK_QUALITY)
    return path
