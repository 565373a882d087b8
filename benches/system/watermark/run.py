#!/usr/bin/env python3
"""Marks photos, attacks them, traces them, and prints how many were found as a Markdown table.

    run.py --photos DIR                  the 36 attacks, on every photo
    run.py --photos DIR --quick          four photos, the everyday attacks
    run.py --photos DIR --unseen         attacks that the watermark was not tuned on
    run.py --photos DIR --baselines 5    also two other tools, on five of the photos
    run.py --photos DIR --unmarked 10000 only counts false matches, in edited crops of unmarked photos
    run.py --photos DIR --sheet FILE     only draws attacked images, for docs/TRACING.md
"""

import argparse
import concurrent.futures
import functools
import os
import pathlib
import re
import tempfile

import cv2
import numpy as np

import attacks
import cli

FAST_PNG = [cv2.IMWRITE_PNG_COMPRESSION, 1]


def save(path, image):
    cv2.imwrite(str(path), image, FAST_PNG)
    return path


def open_photo(path, side):
    return attacks.fit(side)(cv2.imread(str(path)))


def attack_and_trace(path, chosen, side, directory):
    """Marks a photo, saves it in the directory after each attack, and traces it.

    Returns the PSNR of the marked photo, whether each attack was survived, and the attacks
    after which somebody else's copy was reported.
    """
    photo = open_photo(path, side)
    marked_file, expected = cli.mark(save(directory / "photo.png", photo), "press")
    marked = cv2.imread(str(marked_file))
    files = [save(directory / f"{i}.png", attacks.apply(steps, marked)) for i, steps in enumerate(chosen.values())]
    found = cli.trace(files)
    wrong = [name for name, record_id in zip(chosen, found) if record_id not in (None, expected)]
    return cv2.PSNR(photo, marked), [record_id == expected for record_id in found], wrong


def test(path, chosen, side):
    """Calls `attack_and_trace` and prints which attacks the watermark did not survive."""
    with tempfile.TemporaryDirectory() as directory:
        level, survived, wrong = attack_and_trace(path, chosen, side, pathlib.Path(directory))
    lost = [attack for attack, was_found in zip(chosen, survived) if not was_found]
    wrong = f"; WRONG COPY: {', '.join(wrong)}" if wrong else ""
    print(f"{path.name}: {level:.1f} dB, lost: {', '.join(lost) or 'nothing'}{wrong}", flush=True)
    return level, survived


def print_table(chosen, columns):
    """Prints one row for each attack. A column is (title, PSNR of each photo, found per photo)."""
    print("\n| | " + " | ".join(title for title, _, _ in columns) + " |")
    print("|---|" + "---|" * len(columns))
    levels = [f"{np.mean(db):.1f} ({min(db):.1f})" for _, db, _ in columns]
    print("| PSNR in dB: mean (lowest) | " + " | ".join(levels) + " |")
    rows = [(name, [i]) for i, name in enumerate(chosen)]
    rows += [("**all of these**", range(len(chosen)))]
    for name, indices in rows:
        hits = [np.array(found)[:, indices] for _, _, found in columns]
        print(f"| {name} | " + " | ".join(f"{h.sum()}/{h.size}" for h in hits) + " |")


def count_false_matches(photos, count, side):
    """Traces unmarked parts of the photos, each changed by one attack. One command traces 250 files."""
    random, steps = np.random.default_rng(1), list((attacks.EVERYDAY | attacks.HARDER).values())
    opened = functools.lru_cache(maxsize=32)(open_photo)
    false = 0
    for start in range(0, count, 250):
        with tempfile.TemporaryDirectory() as directory:
            files = []
            for i in range(start, min(start + 250, count)):
                photo = opened(photos[i // 50 % len(photos)], side)
                part = attacks.crop(random.uniform(0.15, 1), random.random(), random.random())(photo)
                changed = attacks.apply(steps[random.integers(len(steps))], part)
                files.append(save(f"{directory}/{i}.png", changed))
            false += sum(record_id is not None for record_id in cli.trace(files))
        if (start + 250) % 1000 == 0 or start + 250 >= count:
            print(f"{min(start + 250, count)} unmarked images: {false} false matches", flush=True)


def draw_sheet(path, target, side):
    """Draws a marked photo after some attacks, and writes below each whether the watermark was found."""
    from PIL import Image, ImageDraw, ImageFont

    everything = attacks.EVERYDAY | attacks.HARDER | attacks.UNSEEN
    shown = [
        "untouched", "JPEG 10", "crop to 25 %", "crop to 10 %", "screenshot", "rotate by 10°",
        "resize to 25 %", "contrast 150 %", "perspective 1.5 %", "bar with text, JPEG 70", "blur 3 px",
        "screenshot, crop to 50 %, JPEG 60",
    ]  # fmt: skip
    chosen = {name: everything[name] for name in shown}
    width, height, line = 300, 185, 30
    sheet = Image.new("RGB", (4 * width, 3 * (height + line)), "white")
    draw, font = ImageDraw.Draw(sheet), ImageFont.load_default(15)
    with tempfile.TemporaryDirectory() as directory:
        _, found, _ = attack_and_trace(path, chosen, side, pathlib.Path(directory))
        for i, (name, was_found) in enumerate(zip(chosen, found)):
            x, y = i % 4 * width, i // 4 * (height + line)
            tile = Image.open(f"{directory}/{i}.png")
            tile.thumbnail((width - 10, height - 6))
            sheet.paste(tile, (x + (width - tile.width) // 2, y + (height - tile.height) // 2))
            text, colour = (f"{name}: found", "black") if was_found else (f"{name}: lost", "red")
            draw.text((x + width / 2, y + height), text, colour, font, anchor="ma")
    sheet.save(target, quality=80, optimize=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--photos", type=pathlib.Path, required=True)
    parser.add_argument("--side", type=int, default=1920, help="scale photos down to this long side first")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--unseen", action="store_true")
    parser.add_argument("--only", default="", metavar="REGEX", help="only attacks whose name matches")
    parser.add_argument("--baselines", type=int, default=0, metavar="PHOTOS")
    parser.add_argument("--unmarked", type=int, metavar="COUNT")
    parser.add_argument("--sheet", type=pathlib.Path, metavar="FILE")
    options = parser.parse_args()
    photos = sorted(f for f in options.photos.iterdir() if f.suffix.lower() in (".jpg", ".jpeg", ".png"))
    cv2.setNumThreads(1)
    if options.unmarked:
        return count_false_matches(photos, options.unmarked, options.side)
    if options.sheet:
        return draw_sheet(photos[len(photos) // 2], options.sheet, options.side)
    chosen = attacks.EVERYDAY | attacks.HARDER
    if options.unseen:
        chosen = attacks.UNSEEN
    if options.quick:
        photos, chosen = photos[:: -(-len(photos) // 4)], attacks.EVERYDAY
    chosen = {name: steps for name, steps in chosen.items() if re.search(options.only, name)}
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        results = pool.map(functools.partial(test, chosen=chosen, side=options.side), photos)
    levels, found = zip(*results)
    columns = [("stegcluster", levels, found)]
    if options.baselines:
        import baselines

        some = photos[:: -(-len(photos) // options.baselines)]
        images = [open_photo(photo, options.side) for photo in some]
        columns += [baselines.column(tool, images, chosen) for tool in baselines.TOOLS]
    print_table(chosen, columns)
    if options.baselines:
        print("\n¹ Given the original size, which a real reader does not know.")


if __name__ == "__main__":
    main()
