"""The features for images, and the checks of their results. Begin with `FEATURES`."""

import contextlib
import dataclasses
import functools
import hashlib
import json
import os
import pathlib
import shutil
from collections.abc import Callable, Generator

from PIL import Image

import baselines
from cases import Baseline, Case, Row, Sample
from inputs import DEFAULT_COVER, VERSIONS, Photo, leak_of
from interfaces import CommandLine, Http, Method, Reader, Trace, Workspace
from timing import Timing, require

SMALL_MEGAPIXELS = 2
LARGE_MEGAPIXELS = 12
SMALL = (SMALL_MEGAPIXELS,)
LARGE = (LARGE_MEGAPIXELS,)
BOTH_SIZES = SMALL + LARGE
DEFAULT_COVER_MEGAPIXELS = 0.3
RECIPIENT = "Anna Berg"
INTERFACES = (CommandLine, Http, Reader)


@dataclasses.dataclass(frozen=True)
class Embedding:
    method: Method
    # The cover's extension. None is the default cover.
    cover: str | None
    secret_bytes: int = 0
    secret_bytes_per_megapixel: int = 0


JPEG = Embedding(Method("jpeg"), "jpg", secret_bytes=baselines.STEGHIDE_SECRET_BYTES)
JPEG_LARGE_SECRET = Embedding(Method("jpeg"), "jpg", secret_bytes_per_megapixel=8000)
HEIC_COVER = dataclasses.replace(JPEG, cover="heic")
ROBUST = Embedding(Method("jpeg", is_robust=True), "jpg", secret_bytes=256)
ADAPTIVE = Embedding(Method("adaptive"), "png", secret_bytes_per_megapixel=100_000)
LSB = Embedding(Method("lsb"), "png", secret_bytes_per_megapixel=100_000)
NO_COVER = Embedding(Method("adaptive"), None, secret_bytes=2000)


@dataclasses.dataclass(frozen=True)
class RoundTrip:
    cover: pathlib.Path
    stego: pathlib.Path
    embed: Timing
    extract: Timing


class Session:
    """Uses one photo through one interface. `unrelated` is a photo that it never marks."""

    def __init__(self, interface: CommandLine | Http | Reader, photo: Photo, unrelated: Photo):
        self.interface = interface
        self.workspace = interface.workspace
        self.photo = photo
        self.unrelated = unrelated
        self.round_trips: dict[Embedding, RoundTrip] = {}
        # The first copy of the JPEG, once there is one.
        self.copy: pathlib.Path | None = None

    @property
    def client(self) -> CommandLine | Http:
        assert not isinstance(self.interface, Reader), "the reader only embeds and extracts"
        return self.interface

    def mark(self, original: pathlib.Path, recipient: str, copy_format: str) -> tuple[Timing, pathlib.Path]:
        copy = self.workspace.new_path(copy_format.lower())
        timing = self.client.mark(original, recipient, copy)
        require(Image.open(copy).format == copy_format, f"the copy of {original.name} is not a {copy_format}")
        digest = hashlib.sha256(copy.read_bytes()).hexdigest()
        records = self.workspace.get(f"/api/v1/records?image={digest}")["records"]
        require([record["mark"]["for"] for record in records] == [recipient], "the copy has no record")
        return timing, copy

    def first_copy(self, extension: str, copy_format: str) -> Sample:
        # The new node marks another image first, so that it has its watermark key and its tables.
        self.workspace.close()
        self.mark(DEFAULT_COVER, "warm-up", "PNG")
        original = self.photo.file(extension)
        timing, copy = self.mark(original, RECIPIENT, copy_format)
        self.copy = copy if extension == "jpg" else None
        return Sample(timing, original)

    def marked_copy(self) -> pathlib.Path:
        if self.copy is None:
            self.first_copy("jpg", "JPEG")
        assert self.copy
        return self.copy

    def further_copy(self) -> Sample:
        self.marked_copy()
        original = self.photo.file("jpg")
        timing, _ = self.mark(original, "Tom Weber", "JPEG")
        return Sample(timing, original)

    def existing_copy(self) -> Sample:
        first = self.marked_copy()
        original = self.photo.file("jpg")
        copy = self.workspace.new_path("jpeg")
        timing = self.client.mark(original, RECIPIENT, copy, wants_existing=True)
        require(copy.read_bytes() == first.read_bytes(), "the recipient got another copy")
        return Sample(timing, original)

    def copies_for_list(self) -> Sample:
        self.marked_copy()
        original = self.photo.file("jpg")
        names = [f"Reader {number}" for number in range(baselines.LIST_RECIPIENTS)]
        recipients = self.workspace.write("csv", "\n".join(["name", *names]).encode())
        directory = self.workspace.new_path("copies")
        output = self.workspace.command("mark", original, "--force", f"--for-file={recipients}", f"--out={directory}/")
        copies = {copy.read_bytes() for copy in directory.rglob("*.jpg")}
        require(len(copies) == len(names), f"{len(names)} recipients got {len(copies)} different copies")
        return Sample(output.timing, original)

    def trace(self, trace: Trace, match: str) -> Sample:
        output = self.client.trace(trace)
        result = json.loads(output.stdout)
        require(result["match"] == match, f"the trace's match is `{result['match']}`, not `{match}`")
        named = [record["mark"]["for"] for record in result["records"]]
        require(named == ([RECIPIENT] if trace.has_match else []), f"the trace names {named}")
        return Sample(output.timing, trace.leak)

    def trace_copy(self) -> Sample:
        return self.trace(Trace(self.marked_copy()), "exact")

    def trace_leak(self, is_blind: bool) -> Sample:
        return self.trace(Trace(leak_of(self.marked_copy()), is_blind), "mark")

    def trace_nothing(self, is_blind: bool) -> Sample:
        self.marked_copy()
        return self.trace(Trace(self.unrelated.file("jpg"), is_blind, has_match=False), "none")

    def trace_directory(self) -> Sample:
        """Searches a directory without a leak, among 20 originals. Over HTTP, each image is one request."""
        self.marked_copy()
        copies = self.workspace.new_path("copies")
        self.workspace.command("mark", self.photo.tiles(), f"--for={RECIPIENT}", f"--out={copies}/")
        directory = self.unrelated.versions()
        paths = list(directory.iterdir()) if isinstance(self.interface, Http) else [directory]
        outputs = [self.client.trace(Trace(path, has_match=False)) for path in paths]
        matches = [json.loads(line)["match"] for output in outputs for line in output.stdout.splitlines()]
        require(matches == ["none"] * VERSIONS, f"the matches are {matches}")
        return Sample(sum((output.timing for output in outputs), Timing()), directory)

    def report(self) -> Sample:
        trace = Trace(leak_of(self.marked_copy()), original=self.photo.file("jpg"))
        page = self.workspace.new_path("html")
        timing = self.client.report(trace, page)
        require(RECIPIENT in page.read_text(), "the report does not name the recipient")
        return Sample(timing, trace.leak)

    def round_trip(self, embedding: Embedding) -> RoundTrip:
        """Embeds a secret and extracts it, so that each step checks the other."""
        if embedding not in self.round_trips:
            workspace = self.workspace
            cover = self.photo.file(embedding.cover) if embedding.cover else None
            size = embedding.secret_bytes + round(embedding.secret_bytes_per_megapixel * self.photo.megapixels)
            secret = workspace.write("bin", os.urandom(size))
            stego = workspace.new_path(embedding.method.extension)
            extracted = workspace.new_path("bin")
            embed = self.interface.embed(embedding.method, cover, secret, stego)
            extract = self.interface.extract(stego, extracted)
            require(extracted.read_bytes() == secret.read_bytes(), "the extracted secret differs")
            # A baseline writes beside its input, so it gets a copy of the default cover.
            cover = cover or workspace.write("png", DEFAULT_COVER.read_bytes())
            self.round_trips[embedding] = RoundTrip(cover, stego, embed, extract)
        return self.round_trips[embedding]

    def embed(self, embedding: Embedding) -> Sample:
        trip = self.round_trip(embedding)
        return Sample(trip.embed, trip.cover)

    def extract(self, embedding: Embedding) -> Sample:
        trip = self.round_trip(embedding)
        return Sample(trip.extract, trip.stego)

    def map_of_changes(self) -> Sample:
        assert isinstance(self.interface, Http), "only the dashboard shows this map"
        trip = self.round_trip(JPEG)
        changes = self.workspace.new_path("png")
        output = self.workspace.curl(
            "/api/compare", "-F", f'file=@"{trip.stego}"', "-F", f'cover=@"{trip.cover}"', "-o", changes
        )
        require(len(Image.open(changes).convert("L").getcolors() or []) > 1, "the map shows no change")
        return Sample(output.timing, trip.cover)

    def capacity(self, is_robust: bool) -> Sample:
        cover = self.photo.file("jpg")
        output = self.client.capacity(cover, is_robust)
        result = json.loads(output.stdout)
        capacities = [result["robust"]] if is_robust else result["methods"]
        require(any(capacity["capacity_bytes"] > 0 for capacity in capacities), "the cover holds nothing")
        return Sample(output.timing, cover)


@dataclasses.dataclass(frozen=True)
class Feature:
    name: str
    baseline: Baseline
    measure: Callable[[Session], Sample]
    megapixels: tuple[float, ...] = BOTH_SIZES
    interfaces: tuple[type, ...] = (CommandLine, Http)

    def has_row(self, interface: object, megapixels: float) -> bool:
        # HTTP runs the same code as the command, so one size is enough to show what it adds.
        if isinstance(interface, Http) and megapixels != max(self.megapixels):
            return False
        return isinstance(interface, self.interfaces) and megapixels in self.megapixels


def first_copy(name: str, extension: str, copy_format: str, baseline: Baseline) -> Feature:
    return Feature(f"first copy of {name}", baseline, lambda it: it.first_copy(extension, copy_format))


def rare(feature: Feature) -> Feature:
    """Limits a feature to one row, which keeps the benchmark short."""
    return dataclasses.replace(feature, megapixels=SMALL, interfaces=(CommandLine,))


def embed_and_extract(
    name: str, embedding: Embedding, embed: Baseline, extract: Baseline, megapixels: tuple[float, ...] = BOTH_SIZES
) -> list[Feature]:
    return [
        Feature(f"embed, {name}", embed, lambda it: it.embed(embedding), megapixels, INTERFACES),
        Feature(f"extract, {name}", extract, lambda it: it.extract(embedding), megapixels, INTERFACES),
    ]


# The order matters: the traces use the node of the JPEG's first copy, and the embeds replace that node.
FEATURES = [
    rare(first_copy("an AVIF", "avif", "WEBP", baselines.AVIF_TO_WEBP)),
    rare(first_copy("a JPEG XL", "jxl", "JPEG", baselines.JXL_TO_JPEG)),
    first_copy("a TIFF", "tiff", "PNG", baselines.TO_PNG),
    first_copy("a HEIC", "heic", "JPEG", baselines.HEIC_TO_JPEG),
    first_copy("a WebP", "webp", "WEBP", baselines.WEBP_TO_WEBP),
    first_copy("a PNG", "png", "PNG", baselines.TO_PNG),
    first_copy("a JPEG", "jpg", "JPEG", baselines.JPEG_TO_JPEG),
    Feature("further copy of a JPEG", baselines.JPEG_TO_JPEG, Session.further_copy),
    Feature("existing copy of a JPEG", baselines.JPEG_TO_JPEG, Session.existing_copy),
    Feature("copies for a list", baselines.JPEG_TO_JPEGS, Session.copies_for_list, LARGE, (CommandLine,)),
    Feature("trace of an unchanged copy", baselines.DECODE_JPEG, Session.trace_copy),
    Feature("trace of a leak", baselines.DECODE_JPEG, lambda it: it.trace_leak(is_blind=False)),
    Feature("blind trace of a leak", baselines.DECODE_JPEG, lambda it: it.trace_leak(is_blind=True)),
    Feature("trace that finds nothing", baselines.DECODE_JPEG, lambda it: it.trace_nothing(is_blind=False)),
    Feature("blind trace that finds nothing", baselines.DECODE_JPEG, lambda it: it.trace_nothing(is_blind=True)),
    Feature("report with the original", baselines.DECODE_JPEG, Session.report, LARGE),
    Feature("trace of a directory", baselines.DECODE_DIRECTORY, Session.trace_directory),
    *embed_and_extract("JPEG", JPEG, baselines.STEGHIDE_EMBED, baselines.STEGHIDE_EXTRACT),
    Feature("map of changes", baselines.JPEG_TO_JPEG, Session.map_of_changes, LARGE, (Http,)),
    *embed_and_extract("JPEG, large secret", JPEG_LARGE_SECRET, baselines.JPEG_TO_JPEG, baselines.DECODE_JPEG, LARGE),
    *embed_and_extract("robust", ROBUST, baselines.JPEG_TO_JPEG, baselines.DECODE_JPEG),
    *embed_and_extract("adaptive PNG", ADAPTIVE, baselines.TO_PNG, baselines.DECODE_PNG),
    *embed_and_extract("lsb PNG", LSB, baselines.TO_PNG, baselines.DECODE_PNG, LARGE),
    rare(Feature("embed, HEIC cover", baselines.HEIC_TO_JPEG, lambda it: it.embed(HEIC_COVER))),
    Feature("embed, default cover", baselines.TO_PNG, lambda it: it.embed(NO_COVER), (DEFAULT_COVER_MEGAPIXELS,)),
    Feature("capacity", baselines.DECODE_JPEG, lambda it: it.capacity(is_robust=False)),
    Feature("robust capacity", baselines.DECODE_JPEG, lambda it: it.capacity(is_robust=True), LARGE),
]


def cases(
    binary: str, source: pathlib.Path, unrelated: pathlib.Path, directory: pathlib.Path
) -> Generator[Case, None, None]:
    """Yields one run of each feature with the photo `source`."""
    for megapixels in sorted({size for feature in FEATURES for size in feature.megapixels}):
        with contextlib.ExitStack() as stack:
            results = directory / "results"
            stack.callback(shutil.rmtree, results)
            sessions = []
            for interface in INTERFACES:
                workspace = stack.enter_context(contextlib.closing(Workspace(binary, results / interface.name)))
                photos = (Photo(path, megapixels, directory) for path in (source, unrelated))
                sessions.append(Session(interface(workspace), *photos))
            for feature in FEATURES:
                for session in sessions:
                    if feature.has_row(session.interface, megapixels):
                        row = Row(feature.name, session.interface.name, f"{megapixels} MP", feature.baseline)
                        yield Case(row, functools.partial(feature.measure, session))
