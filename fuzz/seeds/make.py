#!/usr/bin/env python3
"""Writes the seeds in host_image, metadata and tracer, and the photo that `tracer` marks. Needs pillow.

The seeds in decode are too small for a watermark. Those in host_image are just large enough, and have at
most 4096 bytes, which is the limit of `make fuzz`.
"""

import zlib
from pathlib import Path

from PIL import ExifTags, Image, ImageCms, ImageDraw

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

# A seed of metadata is the number of its container in fuzz/src/metadata.rs, the repeats, and the content.
tags = Image.Exif()
tags.update({ExifTags.Base.Orientation: 6, ExifTags.Base.Artist: "Ada", ExifTags.Base.XResolution: 300.0})
tags[ExifTags.IFD.Exif] = {ExifTags.Base.UserComment: b"UNICODE\0h\0i\0", ExifTags.Base.ExposureTime: 0.01}
tags[ExifTags.IFD.GPSInfo] = {ExifTags.GPS.GPSLatitude: (52.0, 30.0, 0.0)}
exif = tags.tobytes()[6:]
xmp = (
    b'<x:xmpmeta xmlns:x="adobe:ns:meta/"><rdf:RDF xmlns:rdf="http://www.w3.org/1999/02/22-rdf-syntax-ns#">'
    b'<rdf:Description xmlns:dc="http://purl.org/dc/elements/1.1/" xmlns:exif="http://ns.adobe.com/exif/1.0/" '
    b'exif:GPSLatitude="52,30N"><dc:title><rdf:Alt>\x1f<rdf:li xml:lang="de">A &amp; <![CDATA[B]]></rdf:li>\x1f'
    b"</rdf:Alt></dc:title></rdf:Description></rdf:RDF></x:xmpmeta>"
)
plain_xmp = xmp.replace(b"\x1f", b"")
icc = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
iptc = b"\x1c\x02\x50\0\x03Ada\x1c\x02\x37\0\x0820240229"
mpf = b"MM\0*\0\0\0\x08\0\x01\xb0\x02\0\x07\0\0\0\x20\0\0\0\x1a" + bytes(20) + b"\0\x02\0\x02" + bytes(12)
METADATA = {
    "exif": (0, 0, exif),
    "xmp": (1, 2, xmp),
    "extended_xmp": (2, 40, xmp),
    "icc": (3, 0, icc),
    "iptc": (4, 0, b"8BIM\x04\x04\0\0" + len(iptc).to_bytes(4, "big") + iptc),
    "mpf": (5, 0, mpf),
    "c2pa": (6, 0, b"\0\x01jumdc2pa\0\x11\0\x10"),
    "png_exif": (7, 0, exif),
    "png_xmp": (8, 10, xmp),
    "png_utf16": (8, 0, plain_xmp.decode().encode("utf-16")),
    "png_title": (9, 0, b"Title\0\0\0de\0\0Ada"),
    "png_raw_iptc": (10, 0, b"Raw profile type iptc\0\niptc\n21\n" + iptc.hex().encode()),
    "png_deflated_xmp": (11, 0, b"XML:com.adobe.xmp\0\0" + zlib.compress(plain_xmp)),
    "png_icc": (12, 0, zlib.compress(icc, 0)),
}
out = SEEDS / "metadata"
out.mkdir(exist_ok=True)
for name, (container, repeats, content) in METADATA.items():
    (out / name).write_bytes(bytes([container, repeats]) + content)
for name in ["chunks.png", "turned.jpg", "palette.tif"]:
    (out / name).write_bytes((SEEDS / "decode" / name).read_bytes())

# See `edit` and `SlowSteps` in fuzz/src/tracer.rs.
EDITS = {
    "unchanged": [0, 0, 0, 0, 0],
    "cropped": [0, 30, 20, 80, 60],
    "scaled_and_turned": [1, 120, 140, 0, 0, 6, 5, 0, 0, 0],
    "screenshot": [1, 110, 110, 0, 0, 240, 90, 60, 120, 80],
    "covered_and_sheared": [3, 40, 40, 160, 120, 4, 12, 6, 0, 0],
    "tiled": [1, 100, 100, 0, 0, 5, 200, 200, 0, 0],
}
SLOW_INTERVAL = 64
out = SEEDS / "tracer"
out.mkdir(exist_ok=True)
for name, edits in EDITS.items():
    (out / name).write_bytes(bytes(edits))
# One seed takes both slow steps. The target ignores the two extra bytes, which give the checksum for that.
padded = (bytes(EDITS["cropped"]) + extra.to_bytes(2, "big") for extra in range(1 << 16))
(out / "cropped_slow").write_bytes(next(seed for seed in padded if zlib.crc32(seed) % SLOW_INTERVAL == 0))
photo.save(out / "unmarked.jpg", quality=30)
astronaut = Image.open(SEEDS.parents[1] / "assets" / "astronaut.png").resize((256, 256))
astronaut.info.clear()
astronaut.save(SEEDS / "astronaut.jpg", quality=90)
