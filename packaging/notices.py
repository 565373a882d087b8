#!/usr/bin/env python3
"""Prints the licences and notices of everything that is compiled into the binary.

packaging/notices.py TARGET      for instance x86_64-unknown-linux-gnu; run in the repository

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
VENDORED = ("jemalloc", "rocksdb", "third_party", "vendor")


def linked(target):
    """Returns the third-party packages that are linked into the binary of a release, sorted."""
    command = ["cargo", "metadata", "--locked", "--format-version=1", "--features=jemalloc",
               "--filter-platform", target]
    metadata = json.loads(subprocess.check_output(command))
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    root = metadata["resolve"]["root"]
    seen, todo = set(), [root]
    while todo:
        one = todo.pop()
        if one in seen:
            continue
        seen.add(one)
        for dependency in nodes[one]["deps"]:
            if any(kind["kind"] is None for kind in dependency["dep_kinds"]):
                todo.append(dependency["pkg"])
    seen -= set(metadata["workspace_members"])
    return sorted((packages[one] for one in seen), key=lambda one: (one["name"], one["version"]))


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


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    packages = linked(sys.argv[1])
    users = {}
    print("Third-party software in stegcluster. The licence texts follow the list.\n")
    for package in packages:
        name = f"{package['name']} {package['version']}"
        print(f"{name}: {package['license']}; {package['repository'] or 'crates.io'}")
        for file, text in texts(package):
            users.setdefault(text, []).append(f"{name} ({file})")
    print("uPlot 1.6.32: MIT; https://github.com/leeoniya/uPlot")
    with open("src/server/http/dashboard/page/vendor/uPlot.LICENSE", encoding="utf-8") as text:
        users.setdefault(text.read().strip(), []).append("uPlot")
    with open("LICENSE", encoding="utf-8") as text:
        users.setdefault(text.read().strip(), []).append("all that may be used under Apache-2.0")
    for text, names in sorted(users.items(), key=lambda item: item[1]):
        print("\n" + "=" * 80)
        print("\n".join(names) + "\n" + "-" * 80)
        print(text)


main()
