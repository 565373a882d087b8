"""Tests two other tools with the same edits. They need images in the original size, so each is scaled back to it.

`pip install --no-deps blind-watermark invisible-watermark PyWavelets` installs them. `invisible-watermark` then
works without PyTorch, which only its method rivaGan needs.
"""

import sys
import types

import cv2
import numpy as np

import edits

BITS = 64


class BlindWatermark:
    title = "blind-watermark ¹"

    def __init__(self):
        import blind_watermark

        blind_watermark.bw_notes.close()
        self.new = lambda: blind_watermark.WaterMark(password_img=1, password_wm=1, processes=1)

    def mark(self, image, bits):
        tool = self.new()
        tool.read_img(img=image.copy())
        tool.read_wm(list(bits), mode="bit")
        return np.clip(np.rint(tool.embed()), 0, 255).astype(np.uint8)

    def read(self, image):
        return np.array(self.new().extract(embed_img=image, wm_shape=BITS, mode="bit")) > 0.5


class InvisibleWatermark:
    title = "invisible-watermark (dwtDctSvd) ¹"

    def __init__(self):
        sys.modules.setdefault("torch", types.ModuleType("torch"))
        import imwatermark

        self.package = imwatermark

    def mark(self, image, bits):
        encoder = self.package.WatermarkEncoder()
        encoder.set_watermark("bits", [int(bit) for bit in bits])
        return encoder.encode(image, "dwtDctSvd")

    def read(self, image):
        return np.array(self.package.WatermarkDecoder("bits", BITS).decode(image, "dwtDctSvd")) > 0


TOOLS = [BlindWatermark, InvisibleWatermark]


def column(kind, images, chosen):
    """Returns the title, the PSNR of each image, and for each image and edit whether every bit was right."""
    tool, levels, found = kind(), [], []
    for i, image in enumerate(images):
        bits = np.random.default_rng(i).random(BITS) > 0.5
        marked = tool.mark(image, bits)
        levels.append(cv2.PSNR(image, marked))
        found.append([])
        for steps in chosen.values():
            edited = cv2.resize(edits.apply(steps, marked), image.shape[1::-1], interpolation=cv2.INTER_CUBIC)
            found[-1].append(np.array_equal(tool.read(edited), bits))
        print(f"{tool.title}: {i + 1} of {len(images)} photos", file=sys.stderr)
    return tool.title, levels, found
