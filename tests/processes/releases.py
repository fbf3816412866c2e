"""Runs an earlier release from the repository's history."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

from tests.processes.launcher import SHOAL, forking_release
from tests.support.optional import require

GIT = ("git", "-C", str(Path(__file__).parents[2]))
RELEASES = {
    "0.1-first": "37a3518",
    "0.1": "569ee32",
    "0.2": "254432aa",
    "0.3": "8cb61e9f",
    "0.4": "81a858dc",
    "0.5": "048b64a0",
    "0.6": "4bc8a32d",
    "0.7": "7eb3bc37",
}
"""The commit of each release, from the oldest on."""
PREVIOUS = list(RELEASES)[-1]


def unpack_server(commit: str, home: Path) -> tuple[str, ...]:
    """The command that starts its server. Skips the test in a copy without that commit, except in CI."""
    require("git", shutil.which("git"))
    archive = subprocess.run([*GIT, "archive", commit], check=False, capture_output=True)
    require(f"commit {commit}", archive.stdout)
    assert archive.returncode == 0, archive.stderr
    subprocess.run(["tar", "-x", "-C", home], input=archive.stdout, check=True)
    return ("env", f"PYTHONPATH={home}/src", "SHOAL_PURE=1", *SHOAL)


@contextmanager
def installed(version: str, home: Path) -> Iterator[tuple[str, ...]]:
    """Yield the command of a release. If it can be preloaded, it is imported once, for all its nodes."""
    command = unpack_server(RELEASES[version], home)
    can_preload = (home / "node/runtime/launcher.py").exists()
    with forking_release(command) if can_preload else nullcontext():
        yield command
