"""Follows docs/guides/compose.md, in a Compose project of its own: `python -m tests.cli.compose_guide`.

It needs Docker Compose, an engine that runs health checks, and the image `shoal`, which deploy/check builds.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from tests.cli.runs import Place
from tests.cli.transcripts import GUIDES, blocks, commands, type_in
from tests.ports import free_port


def main(folder: Path) -> None:
    shutil.copy(GUIDES.parents[1] / "deploy/self-managing/compose.yaml", folder)
    place = Place(folder)
    place.environment["COMPOSE_PROJECT_NAME"] = f"shoal-guide-{os.getpid()}"
    place.environment["SHOAL_PORT"] = str(free_port())
    try:
        for _, block in blocks((GUIDES / "compose.md").read_text()):
            for command, shown in commands(block):
                print("$", command, flush=True)
                adapted = command.replace(" --build", "").replace("redis-cli", "redis-cli --no-raw")
                type_in(place, adapted, shown)
    finally:
        place.call("docker", "compose", "down", "--volumes")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        main(Path(name))
