"""Follows docs/guides/compose.md, in a Compose project of its own: `python -m tests.cli.compose_guide`.

It needs Docker Compose, an engine that runs health checks, and the image `shoal`, which deploy/check builds.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from tests.cli.runs import Place
from tests.cli.transcripts import GUIDES, blocks, commands, matches
from tests.patience import attempts
from tests.ports import free_port


def type_in(place: Place, command: str, shown: str) -> None:
    """The guide tells its reader to repeat CLUSTER INFO, and no other command."""
    print("$", command, flush=True)
    adapted = command.replace(" --build", "").replace("redis-cli", "redis-cli --no-raw")
    for _ in attempts():
        status, out, errors = place.call("sh", "-c", adapted)
        if status == 0 and matches(shown, out):
            return
        if "CLUSTER INFO" not in command:
            break
    raise SystemExit(f"Status {status}\n{out}{errors}")


def main(folder: Path) -> None:
    shutil.copy(GUIDES.parents[1] / "deploy/self-managing/compose.yaml", folder)
    place = Place(folder)
    place.environment["COMPOSE_PROJECT_NAME"] = f"shoal-guide-{os.getpid()}"
    place.environment["SHOAL_PORT"] = str(free_port())
    try:
        for _, block in blocks((GUIDES / "compose.md").read_text()):
            for command, shown in commands(block):
                type_in(place, command, shown)
    finally:
        place.call("docker", "compose", "down", "--volumes")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        main(Path(name))
