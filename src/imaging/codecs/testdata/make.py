#!/usr/bin/env python3
"""Writes the files in this directory. Run it here. Some are also seeds in fuzz/seeds/decode.
Only huge_section.jxl and huge_frame.webp come from `make fuzz`.

Needs Pillow, pillow-heif, ImageMagick, cjpeg, avifenc, cjxl, tiffcp and exiftool. Each file shows the
same image when it is upright: four quadrants in the colours of `QUADRANTS` in ../tests.rs.
"""

import os
import struct
import subprocess
import tempfile

import pillow_heif
from PIL import Image, ImageCms

pillow_heif.register_heif_opener()
image = Image.new("RGB", (48, 32))
for index, colour in enumerate([(200, 40, 40), (40, 180, 60), (50, 60, 200), (220, 220, 220)]):
    left, top = index % 2 * 24, index // 2 * 16
    image.paste(colour, (left, top, left + 24, top + 16))
translucent = image.copy()
translucent.putalpha(128)
turned = image.transpose(Image.Transpose.ROTATE_90)
exif = Image.Exif()
exif.update({274: 6, 315: "Anna Artist"})
more = {"save_all": True, "append_images": [image.rotate(180)]}

turned.save("turned.heic", exif=exif.tobytes(), quality=90)
turned.save("turned.avif", exif=exif.tobytes(), quality=90)
turned.save("turned.tif", exif=exif, compression="tiff_lzw")
translucent.save("alpha.heic", quality=90)
image.save("frames.heic", quality=90, **more)
image.save("frames.gif", **more)
image.save("frames.png", **more)
image.save("frames.webp", lossless=True, **more)
image.save("lossy_frames.webp", **more)
translucent.save("lossy_alpha_frames.webp", **more)
image.save("frames.tif", compression="tiff_lzw", **more)
image.convert("CMYK").save("cmyk.jpg", quality=95, optimize=True)
image.convert("CMYK").save("cmyk.tif", compression="tiff_adobe_deflate")
image.resize((2, 2)).save("raw.tif", tiffinfo={50706: struct.pack("4B", 1, 4, 0, 0)})
image.convert("L").convert("F").save("float_255.tif", compression="tiff_adobe_deflate")
image.convert("L").convert("I").save("signed_255.tif", compression="tiff_adobe_deflate")
profiles = [ImageCms.createProfile(space) for space in ["sRGB", "LAB"]]
lab = ImageCms.profileToProfile(image, *profiles, outputMode="LAB")
lab.info.clear()
lab.save("lab.tif", compression="tiff_adobe_deflate")
image.convert("1").save("group3.tif", compression="group3")

with tempfile.TemporaryDirectory() as work:
    for name in ["i.png", "i.ppm", "i.tif"]:
        image.save(f"{work}/{name}")
    image.resize((128, 64), Image.Resampling.NEAREST).save(f"{work}/large.png")
    translucent.save(f"{work}/alpha.png")
    profile = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    image.save(f"{work}/profile.png", icc_profile=profile)
    turned.save(f"{work}/turned.jpg", exif=exif, quality=95)
    subprocess.run(["sh", "-ec", """
        echo '0; 1; 2;' > $W/scans
        cjpeg -quality 95 -optimize -scans $W/scans $W/i.ppm > separate_scans.jpg
        cjpeg -arithmetic $W/i.ppm > arithmetic.jpg
        avifenc --grid 2x1 --depth 10 --range limited --yuv 420 $W/large.png grid.avif
        avifenc --premultiply --cicp 12/13/1 $W/alpha.png p3_alpha.avif
        avifenc --depth 10 --cicp 9/16/9 $W/i.png pq.avif
        cjxl -d 0 $W/alpha.png alpha.jxl
        cjxl -d 0 $W/profile.png profile.jxl
        cjxl $W/turned.jpg turned.jxl
        convert $W/i.png -type palette -compress lzw palette.tif
        convert $W/alpha.png -depth 16 -interlace plane -define tiff:tile-geometry=32x48 \\
            -compress zip planar_tiles.tif
        convert $W/alpha.png -define tiff:alpha=associated -compress zip premultiplied.tif
        convert $W/i.png -compress zip -units PixelsPerInch -density 204x98 credit.tif
        exiftool -overwrite_original -IPTC:By-line='Iris Iptc' -ExifIFD:LensModel='Long Lens' \\
            -GPSLatitude=1 credit.tif
        tiff() { name=$1; shift; convert $W/i.png -type truecolor -compress zip "$@" $name.tif; }
        tiff zstd -compress zstd
        tiff webp -compress webp -define webp:lossless=true -quality 100
        tiff half -define quantum:format=floating-point -depth 16
        tiff float -define quantum:format=floating-point -depth 32
        tiff signed -define quantum:format=signed -depth 16
        tiff wide -depth 32
        tiff six_bits -depth 6
        tiffcp -c jpeg:95 -r 16 $W/i.tif jpeg.tif
        rm -f rated_*
        exiftool -m -api Compact=NoPadding -XMP:Rating=5 -o rated_%f.%e \\
            alpha.heic grid.avif alpha.jxl frames.gif frames.png palette.tif separate_scans.jpg
    """], env={**os.environ, "W": work}, check=True, stdout=subprocess.DEVNULL)
