"""Deliberate attacks on the watermark: forgery, chains, collages, removal and collusion. Begin with `cases`.

The attacker has read the source and can get copies, but has no key.
"""

import dataclasses
import functools

import cv2
import numpy as np

import leaks
from images import cropped, decode, fitted, jpeg, load, png, resized, rounded, scaled
from trials import UNSOLVED, Case

# The frequencies of the periodic pattern, in cycles per period of 128 units.
KX, KY = np.arange(-38, 39), np.arange(39)
RADIUS2 = KX**2 + KY[:, None] ** 2
CARRIERS = (RADIUS2 >= 41) & (RADIUS2 <= 1474) & ((KY[:, None] > 0) | (KX > 0))
PILOTS = 300


def luma(image):
    return cv2.cvtColor(image.astype(np.float32), cv2.COLOR_BGR2GRAY)


def plus(image, change):
    return cv2.add(image, cv2.merge([change.astype(np.float32)] * 3), dtype=cv2.CV_8U)


def posted(image):
    """Returns the image as a social network shows it."""
    return decode(jpeg(fitted(rounded(image), 1080), 70))


def blur(y, sigma):
    step = int(sigma / 1.5)
    if step < 2:
        return cv2.GaussianBlur(y, (0, 0), sigma)
    padded = cv2.copyMakeBorder(y, 0, -y.shape[0] % step, 0, -y.shape[1] % step, cv2.BORDER_REFLECT)
    small = cv2.GaussianBlur(scaled(padded, 1 / step), (0, 0), sigma / step)
    return cv2.resize(small, padded.shape[::-1])[: y.shape[0], : y.shape[1]]


def unit_of(image):
    """Returns the pixels per unit of the pattern."""
    return (image.shape[0] * image.shape[1]) ** 0.5 / 1024


def detail_and_contrast(y, sigma):
    detail = y - blur(y, sigma)
    return detail, np.sqrt(blur(detail * detail, sigma))


def mask_of(y):
    """Returns the perceptual mask: how strong the watermark is at each pixel."""
    return blur(np.sqrt(np.minimum(detail_and_contrast(y, 5 * unit_of(y))[1], 40) + 2), 4 * unit_of(y))


@functools.lru_cache(16)
def fourier_basis(shape, unit):
    axes = zip(shape, (KY, KX), strict=False)
    down, across = (2 * np.pi * np.outer((np.arange(n) + 0.5) / unit, k) / 128 for n, k in axes)
    return np.hstack([np.cos(down), np.sin(down)]).astype(np.float32), np.exp(1j * across).astype(np.complex64)


def fold(y):
    """Returns the complex amplitude of each carrier."""
    down, across = fourier_basis(y.shape, unit_of(y))
    cos, sin = np.split(down.T @ y, 2)
    return (cos - 1j * sin) @ across.conj() * CARRIERS * (2 / y.size)


def unfold(amplitudes, y):
    """Returns the periodic pattern with these amplitudes, in the size of `y`."""
    down, across = fourier_basis(y.shape, unit_of(y))
    rows = amplitudes @ across.T
    return down @ np.vstack([rows.real, -rows.imag]).astype(np.float32)


def estimate(image):
    """Estimates the pattern's amplitudes from one copy, by weighted least squares."""
    y = luma(image)
    mask, amplitudes = mask_of(y), np.zeros(CARRIERS.shape, complex)
    for _ in range(3):
        detail, contrast = detail_and_contrast(y - mask * unfold(amplitudes, y), 6 * unit_of(y))
        weight = 1 / (contrast + 1.5)
        amplitudes += fold(np.clip(detail * weight, -3, 3)) / (mask * weight).mean()
    return amplitudes


def paste(image, amplitudes):
    y = luma(image)
    return plus(image, mask_of(y) * unfold(amplitudes, y))


def wiener_residual(image):
    detail, contrast = detail_and_contrast(luma(image), 3 * unit_of(image))
    return detail * np.minimum(1, 2 / (contrast**2 + 1e-6))


def wiener(image, strength):
    return plus(image, -strength * wiener_residual(image))


def paste_residual(image, source):
    residual = scaled(wiener_residual(source), unit_of(image) / unit_of(source))
    residual = np.pad(residual, [(0, max(0, a - b)) for a, b in zip(image.shape, residual.shape, strict=False)])
    return plus(image, 2 * residual[: image.shape[0], : image.shape[1]])


def swap_detail(post, own):
    """Enlarges a post, and adds the fine detail of the attacker's own copy."""
    size = own.shape[1::-1]
    return resized(post, *size) + (own.astype(np.float32) - resized(fitted(own, 1080), *size))


def xor(a, b, c):
    """Returns the symbols of id a ^ b ^ c: the odd one if two agree, else the fourth corner of their square."""
    points, sides = np.stack([a, b, c]), np.abs([b - c, a - c, a - b])
    odd, corner = (np.take_along_axis(points, i[None], 0)[0] for i in (sides.argmin(0), sides.argmax(0)))
    return np.where(sides.min(0) < 0.45 * sides.max(0), odd, a + b + c - 2 * corner)


def xor_copies(copies):
    first = luma(copies[0])
    mask = mask_of(first)
    return paste(copies[0], xor(*(fold((luma(image) - first) / mask) for image in copies)))


def pattern_of_id(samples, target):
    """Computes the amplitudes for any id from some 70 pairs of id and amplitudes. The code is affine over GF(2)."""
    basis = {}

    def eliminate(word, used):
        while word.bit_length() in basis:
            other, used_by_other = basis[word.bit_length()]
            word, used = word ^ other, used ^ used_by_other
        return word, used

    for i, (watermark_id, _) in enumerate(samples):
        word, used = eliminate(watermark_id | 1 << 64, {i})
        if word:
            basis[word.bit_length()] = word, used
    amplitudes, *rest = (samples[i][1] for i in eliminate(target | 1 << 64, set())[1])
    for b, c in zip(rest[::2], rest[1::2], strict=False):
        amplitudes = xor(amplitudes, b, c)
    return amplitudes


def find_pilots(patterns):
    """Returns which carriers have the same phase in all patterns."""
    agreement = np.abs(np.mean([pattern / (np.abs(pattern) + 1e-12) for pattern in patterns], 0))
    return agreement >= np.sort(agreement, None)[-PILOTS]


def average(copies):
    return sum(image.astype(np.float32) for image in copies) / len(copies)


def min_max(copies):
    return average([functools.reduce(extreme, copies) for extreme in (np.minimum, np.maximum)])


def tiles(copies, side=64):
    image, rng = copies[0].copy(), np.random.default_rng(1)
    for y in range(0, image.shape[0], side):
        for x in range(0, image.shape[1], side):
            image[y : y + side, x : x + side] = copies[rng.integers(len(copies))][y : y + side, x : x + side]
    return image


def bent(image, units=3):
    """Moves the pixels by a smooth random field."""
    size = image.shape[1::-1]
    field = np.random.default_rng(2).normal(0, units * unit_of(image), (6, 6, 2)).astype(np.float32)
    grid = np.dstack(np.meshgrid(*(np.arange(n, dtype=np.float32) for n in size)))
    return cv2.remap(image, grid + resized(field, *size), None, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REFLECT)


def non_local_means(image):
    y = rounded(luma(image))
    return plus(image, cv2.fastNlMeansDenoising(y, None, 6, 5, 11).astype(np.float32) - y)


def side_by_side(left, right, height=900):
    return np.hstack([scaled(image, height / image.shape[0]) for image in (left, right)])


@dataclasses.dataclass
class Knowledge:
    """What an attacker learns from copies that were given to him."""

    # Pairs of watermark id and amplitudes, from flat images.
    samples: list
    # The amplitudes in his copy of each photo, by the path of the original.
    patterns: dict


def learn(build, photos):
    flat = png(np.full((512, 512, 3), 128, np.uint8))
    copies = [build.client.mark(flat, "insider") for _ in range(80)]
    samples = [(copy.watermark_id, fold(luma(copy.image()) - 128)) for copy in copies]
    return Knowledge(samples, {photo: estimate(build.copies[photo][0].image()) for photo in photos})


def cases(build, knowledge, photo, second, third, rng, others):
    """Yields the attacks on one photo. `second` is another marked photo; `third` receives forged watermarks."""
    copies, second_copy = build.copies[photo], build.copies[second][1]
    image = functools.cache(lambda number: copies[number].image())
    own, bobs, pattern = image(0), image(-1), knowledge.patterns[photo]
    clean, half = paste(own, -pattern), own.shape[1] // 2

    def case(row, make, guilty=copies[:1], originals=(photo,), framed=()):
        return Case(row, lambda: jpeg(make()), guilty, originals, framed)

    def forgery(row, make, guilty=copies[:1]):
        return case(row, make, guilty, framed=(copies[-1], build.copies[second][-1]))

    def chain(row, recipients, edit=None, leak=lambda copy: jpeg(copy.image())):
        """Each recipient gets a marked copy of the previous recipient's file."""
        guilty = copies[:1]

        def make():
            for recipient in recipients:
                file = edit(guilty[-1].image()) if edit else guilty[-1].path.read_bytes()
                guilty.append(build.client.mark(file, recipient))
            return leak(guilty[-1])

        return Case(row, make, guilty, [photo])

    def from_id(target):
        forged = pattern_of_id(knowledge.samples, copies[-1].watermark_id)
        return paste(target, forged * np.linalg.norm(pattern) / np.linalg.norm(forged))

    def from_post(source):
        return paste(clean, estimate(posted(source)))

    def move_pilots(patterns):
        return paste(own, pattern * (np.exp(1j * (KX + KY[:, None])) - 1) * find_pilots(patterns))

    def collusion(count, name, mix):
        return case(f"collude: {count}, {name}", lambda: mix([image(n) for n in range(count)]), copies[:count])

    yield case("control: one copy", lambda: own)
    yield forgery("frame: denoiser residual into unrelated image", lambda: paste_residual(load(third), bobs), [])
    yield forgery("frame: folded pattern into unrelated image", lambda: paste(load(third), estimate(bobs)), [])
    yield forgery("frame: own copy, from post of another image", lambda: from_post(build.copies[second][-1].image()))
    yield forgery("frame: own copy, from post of same image", lambda: from_post(bobs))
    yield forgery("frame: own copy, from the id alone", lambda: from_id(clean))
    yield forgery("frame: own copy scrubbed, from the id alone", lambda: from_id(wiener(clean, 2)))
    yield forgery(UNSOLVED, lambda: swap_detail(posted(bobs), own))

    yield chain("chain: copy marked again", ["staff"])
    yield chain("chain: saved, marked again", ["editor"], lambda copy: jpeg(copy, 95))
    yield chain("chain: the exact file", ["archive"], leak=lambda copy: copy.path.read_bytes())
    yield chain("chain: cropped, scaled, marked again", ["designer"],
                lambda copy: jpeg(scaled(cropped(copy, 0.6), 0.8), 92))
    yield chain("chain: three recipients", ["agency", "freelancer"])

    pair, both = [copies[0], second_copy], [photo, second]
    yield case("collage: halves", lambda: np.hstack([own[:, :half], image(1)[:, half:]]), copies[:2])
    yield case("collage: two images", lambda: side_by_side(own, second_copy.image()), pair, both)
    yield Case("collage: two images on a web page",
               lambda: leaks.web(own, rng, others, 460, second_copy.image()), pair, both)

    yield case("remove: fold", lambda: clean)
    yield case("remove: fold, post", lambda: posted(clean))
    yield case("remove: fold, crop to 50 %, post", lambda: posted(cropped(clean, 0.5)))
    yield case("remove: fold, non-local means, bend, post", lambda: posted(bent(non_local_means(clean))))
    yield case("remove: move pilots, known from flat images",
               lambda: move_pilots([p for _, p in knowledge.samples[:16]]))
    yield case("remove: move pilots, known from photos", lambda: move_pilots(knowledge.patterns.values()))
    yield case("remove: bend", lambda: bent(own))
    yield case("denoise: Wiener", lambda: wiener(own, 1))
    yield case("denoise: Wiener, subtracted twice", lambda: wiener(own, 2))
    yield case("denoise: bilateral", lambda: cv2.bilateralFilter(own, 9, 25, 4))
    yield case("denoise: non-local means", lambda: non_local_means(own))

    yield collusion(3, "xor", xor_copies)
    for count in (2, 3, 5, 8):
        for name, mix in (("average", average), ("min-max", min_max), ("tiles", tiles)):
            yield collusion(count, name, mix)
    for count in (3, 8):
        yield collusion(count, "average, post", lambda colluders: posted(average(colluders)))

    yield case("ordinary: JPEG 10", lambda: decode(jpeg(own, 10)))
    yield case("ordinary: crop to 10 %", lambda: cropped(own, 0.1))
    yield case("ordinary: crop to 25 %, half size, JPEG 50", lambda: decode(jpeg(scaled(cropped(own, 0.25), 0.5), 50)))
