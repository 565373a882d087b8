#!/usr/bin/env python3
"""Saves what a release writes, in a directory that is named after its version. Needs Pillow.

    tests/releases/make.py BINARY

Run it once for each release, and never change its files afterwards. tests/cluster/storage/releases.rs reads them.

    data.tar.gz     the data directories of three nodes after SIGKILL; from 0.8.0 on with their references
    backup.jsonl    a backup of their ledger; up to 0.7.0, its keys need cluster.secret; from 0.9.0 on with references
    original.jpg    the image that was marked
    copies/         NAME.jpg is the copy for NAME
    stego/          images that hold secret.txt; those named keyed-* need passphrase.txt

From 0.7.0 on, also:

    manifest.csv    a manifest with two namesakes, whose records are in copied-secret/
    copied-secret/  data.tar.gz and backup.jsonl of three nodes whose secret file was a copy of cluster.secret,
                    and one of their copies, anna.jpg

Only 0.7.0 has originals.list, the list of originals that its `mark` kept in the user's state directory.
Up to 0.3.0, the journal of n3 has one more record. It is a copy for `solo`, which backup.jsonl lacks.
"""

import os
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile

from PIL import Image

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
sys.path.append(str(ROOT / "benches" / "system"))

from nodes import fill, post_form, unstarted  # noqa: E402

KEYED = ["--passphrase-file", "passphrase.txt"]
PLAIN = ["--no-passphrase"]
STEGO_IMAGES = {
    "lsb-3-bits.png": ["--method", "lsb", "--bits", "3", *PLAIN],
    "adaptive.png": ["--method", "adaptive", *PLAIN],
    "jpeg.jpg": PLAIN,
    "keyed-lsb.png": ["--method", "lsb", *KEYED],
    "keyed-adaptive.png": ["--method", "adaptive", *KEYED],
    "keyed-jpeg.jpg": KEYED,
}
# With these settings, a few records give a snapshot and a purged log.
SETTINGS = ["--set=snapshots.every_entries=20", "--set=snapshots.keep_entries=5"]
FILLER_RECORDS = 40
RECIPIENTS = "name,email\nIda Lind,ida@example.org\nTom Weber,tom@example.org\nTom Weber,weber@example.com\n"


class Release:
    """Runs the binary's commands in the directory of the fixtures."""

    def __init__(self, binary, work):
        self.binary, self.work = binary, work
        version = subprocess.check_output([binary, "--version"], text=True).split()[1]
        self.out = HERE / version
        self.out.mkdir()
        (self.out / "copies").mkdir()
        (self.out / "stego").mkdir()

    def run(self, node, *args):
        subprocess.run([self.binary, *args, "--servers", node.url], cwd=self.out, check=True)

    def mark(self, node, image, recipient):
        directory = self.work / recipient
        directory.mkdir()
        self.run(node, "mark", image, "--for", recipient, "--out", directory)
        (copy,) = directory.glob("*.jpg")
        shutil.copy(copy, self.out / "copies" / f"{recipient}.jpg")

    def embed(self, node, photo):
        (self.out / "secret.txt").write_text("meet at noon\n")
        (self.out / "passphrase.txt").write_text("open sesame\n")
        photo.crop((200, 200, 248, 248)).save(self.work / "cover.png")
        photo.crop((200, 200, 328, 328)).save(self.work / "cover.jpg", quality=90)
        for name, flags in STEGO_IMAGES.items():
            cover = self.work / f"cover{pathlib.Path(name).suffix}"
            embed = [self.binary, "embed", "secret.txt", "--cover", cover, "--out", f"stego/{name}", *flags]
            subprocess.run(embed, cwd=self.out, check=True)
        # This image has a record.
        fields = {"file": (self.out / "secret.txt").read_bytes(), "cover": (self.work / "cover.png").read_bytes()}
        status, image = post_form(node, "embed", fields, "image/png")
        assert status == 200, image
        (self.out / "stego/lsb.png").write_bytes(image)


def start(cluster, binary, flags=()):
    for node in cluster.nodes:
        cluster.start(node, binary, [*SETTINGS, *flags])
    cluster.wait_healthy()


def write(release, cluster):
    n1, n2, n3 = cluster.nodes
    photo = Image.open(ROOT / "assets/astronaut.png").convert("RGB")
    photo.save(release.out / "original.jpg", quality=75)
    start(cluster, release.binary)
    release.mark(n1, "original.jpg", "anna")
    release.mark(n2, "original.jpg", "erased")
    release.run(n1, "records", "forget", "--for", "erased", "--yes")
    fill(n1, FILLER_RECORDS, clients=1)
    # A restart moves the records so far from the write-ahead log into tables.
    cluster.terminate()
    start(cluster, release.binary)
    release.run(n1, "keys", "rotate")
    release.mark(n2, "original.jpg", "bob")
    release.mark(n3, "copies/bob.jpg", "carol")
    release.embed(n1, photo)
    release.run(n1, "backup", "create", "--out", "backup.jsonl")
    shutil.copy(pathlib.Path(n1.data_dir, "cluster.secret"), release.out)
    save_directories(cluster, release.out)


def write_with_copied_secret(release, cluster):
    out = release.out / "copied-secret"
    out.mkdir()
    secret = shutil.copy(release.out / "cluster.secret", release.work / "secret")
    start(cluster, release.binary, [f"--cluster-secret-file={secret}"])
    n1 = cluster.nodes[0]
    release.run(n1, "mark", "original.jpg", "--for", "anna", "--out", release.work)
    shutil.copy(release.work / "original.anna.jpg", out / "anna.jpg")
    (release.work / "list.csv").write_text(RECIPIENTS)
    release.run(n1, "mark", "original.jpg", "--for-file", release.work / "list.csv", "--out", release.work / "sent")
    shutil.copy(release.work / "sent/manifest.csv", release.out)
    release.run(n1, "backup", "create", "--out", out / "backup.jsonl")
    save_directories(cluster, out)


def save_directories(cluster, out):
    for node in cluster.nodes:
        node.kill()
    with tarfile.open(out / "data.tar.gz", "w:gz") as archive:
        for node in cluster.nodes:
            archive.add(node.data_dir, node.name)


def main():
    with tempfile.TemporaryDirectory() as work:
        os.environ["XDG_STATE_HOME"] = f"{work}/state"
        release = Release(pathlib.Path(sys.argv[1]).resolve(), pathlib.Path(work))
        for step in [write, write_with_copied_secret]:
            with unstarted(3) as cluster:
                step(release, cluster)


if __name__ == "__main__":
    main()
