#!/usr/bin/env python3
"""Prints the licences and notices of everything that is compiled into the binary.

packaging/scripts/notices.py TARGET      for instance x86_64-unknown-linux-gnu; run in the repository

Cargo lists the linked packages (without build and test dependencies), and the texts come from their
directories in cargo's cache. Packages that allow Apache-2.0 are used under it, and its text is printed
only once. NOTICE files are always printed, and so are all texts of other packages and of the C and
C++ libraries in a package. The same Cargo.lock gives the same output.
"""

import json
import os
import re
import subprocess
import sys

TEXT = re.compile(r"(?i)^(licen[sc]e|copying|notice|unlicense|copyright)")
APACHE = re.compile(r"\bApache-2\.0\b(?! WITH)")
# These directories contain the source of other projects, which have their own licences.
VENDORED = ("jemalloc", "rocksdb", "third_party", "vendor", "zstd")


def linked(target, root, *flags):
    """Returns the third-party packages that are linked into the package `root`, sorted."""
    common = ["--locked", "--color=never"]
    tree = ["cargo", "tree", *common, "--package", root, "--target", target, "--edges=normal", "--prefix=none", *flags]
    names = {tuple(line.split()[:2]) for line in subprocess.check_output(tree, text=True).splitlines()}
    command = ["cargo", "metadata", *common, "--format-version=1", "--filter-platform", target, *flags]
    packages = json.loads(subprocess.check_output(command))["packages"]
    found = (one for one in packages if one["source"] and (one["name"], f"v{one['version']}") in names)
    return sorted(found, key=lambda one: (one["name"], one["version"]))


def texts(package):
    """Returns the names and texts of a package's licence files, including those of other
    projects in it."""
    directory = os.path.dirname(package["manifest_path"])
    by_apache = bool(APACHE.search(package["license"] or "")) and " AND " not in package["license"]
    found = []
    for parent, directories, files in os.walk(directory):
        relative = os.path.relpath(parent, directory)
        own = relative == "."
        if own:
            directories[:] = sorted(set(directories) & set(VENDORED))
        else:
            directories.sort()
        for file in sorted(files):
            if not TEXT.match(file) or file.endswith((".rs", ".py")):
                continue
            # RocksDB allows the GPL and Apache-2.0. We use it under Apache-2.0.
            if "GPL" in file or os.path.join(relative, file) == "rocksdb/COPYING":
                continue
            if own and by_apache and not file.lower().startswith(("notice", "copyright")):
                continue
            with open(os.path.join(parent, file), encoding="utf-8", errors="replace") as text:
                found.append((os.path.normpath(os.path.join(relative, file)), text.read().strip()))
    return found


def text(packages, vendored=()):
    """Returns the list of `packages`, and their licences. `vendored` has a line and a licence file
    for each project that is no Cargo package."""
    lines = ["Third-party software in stegcluster. The licence texts follow the list.\n"]
    users = {}
    for package in packages:
        name = f"{package['name']} {package['version']}"
        lines.append(f"{name}: {package['license']}; {package['repository'] or 'crates.io'}")
        for file, licence in texts(package):
            users.setdefault(licence, []).append(f"{name} ({file})")
    lines += [line for line, _ in vendored]
    for line, path in [*vendored, ("all that may be used under Apache-2.0", "LICENSE")]:
        with open(path, encoding="utf-8") as file:
            users.setdefault(file.read().strip(), []).append(line.partition(":")[0])
    for licence, names in sorted(users.items(), key=lambda item: item[1]):
        lines += ["\n" + "=" * 80, *names, "-" * 80, licence]
    return "\n".join(lines)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    vendor = "src/server/http/dashboard/page/vendor"
    vendored = [
        ("client-zip 2.5.1: MIT; https://github.com/Touffy/client-zip", f"{vendor}/client-zip.LICENSE"),
        ("uPlot 1.6.32: MIT; https://github.com/leeoniya/uPlot", f"{vendor}/uPlot.LICENSE"),
    ]
    print(text(linked(sys.argv[1], "stegcluster"), vendored))
