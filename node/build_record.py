"""Records which sources the compiled modules were built from.

The modules share C structures, so a mix of old and new ones could corrupt memory. So `setup.py` deletes
the record before a build, and writes it after the last module. A failed build records its error instead,
because pip hides the output of a build. `setup.py` loads this file by its path, so it cannot import Shoal.
"""

from __future__ import annotations

import os
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec
from zlib import crc32

SUFFIX = EXTENSION_SUFFIXES[0]
RECORD = f"compiled{os.path.splitext(SUFFIX)[0]}.txt"
"""Each Python version has its own modules and its own record."""
FAILED = "the build failed: "


def sources(root: str) -> list[str]:
    """The Cython files under `root`, which is the directory of `shoal.node`."""
    packages = [f"{layer}/native" for layer in os.listdir(root) if os.path.isdir(f"{root}/{layer}/native")]
    return sorted(
        f"{package}/{name}"
        for package in packages
        for name in os.listdir(f"{root}/{package}")
        if name.endswith((".pyx", ".pxd")) and not name.startswith(".")
    )


def modules(root: str) -> dict[str, str]:
    """The name of each compiled module, and its path without a suffix."""
    stems = [source.removesuffix(".pyx") for source in sources(root) if source.endswith(".pyx")]
    return {f"shoal.node.{stem.replace('/', '.')}": f"{root}/{stem}" for stem in stems}


def checksums(root: str) -> str:
    """The record of a successful build from the current sources."""
    lines = []
    for source in sources(root):
        with open(f"{root}/{source}", "rb", buffering=0) as file:
            lines.append(f"{crc32(file.read()):08x} {source}\n")
    return "".join(lines)


def why_unusable(root: str = os.path.dirname(__file__)) -> str | None:
    """Why the compiled modules cannot be used, or None if they can."""
    if not os.path.exists(f"{root}/{RECORD}"):
        return "the compiled modules were not built for this Python"
    try:
        with open(f"{root}/{RECORD}", encoding="utf-8", errors="replace") as file:
            record = file.read()
        if record.startswith(FAILED):
            return record
        if record != checksums(root):
            return "the source has changed since the compiled modules were built"
        for name, stem in modules(root).items():
            # This links the library without running the module, whose imports depend on our answer.
            loader = ExtensionFileLoader(name, stem + SUFFIX)
            loader.create_module(ModuleSpec(name, loader, origin=loader.path))
    except (ImportError, OSError) as error:
        return f"a compiled module cannot be loaded: {error}"
    return None
