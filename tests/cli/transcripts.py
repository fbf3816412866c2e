"""Follows a guide as its reader does: saves its files, types its commands and compares what they print.

A block whose first line names a file is saved. In a `console` block, each command must succeed. If the
page shows output, that must match but for its spacing, and `...` stands for any text.
"""

from __future__ import annotations

import re
from contextlib import ExitStack
from pathlib import Path

from tests.cli.runs import Place
from tests.patience import DEADLINE_SECONDS
from tests.ports import free_ports

GUIDES = Path(__file__).resolve().parents[2] / "docs/guides"
MOST_NODES = 9


def blocks(page: str) -> list[tuple[str, str]]:
    return re.findall(r"^```(\w+)\n(.*?)^```", page, re.MULTILINE | re.DOTALL)


def commands(block: str) -> list[tuple[str, str]]:
    """Each command of a transcript, with the output that it shows."""
    return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE)


def matches(shown: str, printed: str) -> bool:
    parts = (re.escape(" ".join(part.split())) for part in shown.split("..."))
    return not shown or re.fullmatch(".*".join(parts), " ".join(printed.split())) is not None


def follow(name: str, folder: Path, other_ports: dict[int, int] | None = None) -> None:
    ports = dict(other_ports or {})
    for first in (7000, 6379):
        ports |= dict(enumerate(free_ports(MOST_NODES), first))
    place = Place(folder)
    place.environment = {
        name: value for name, value in place.environment.items() if not name.startswith("PYTEST_")
    } | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "-p shoal"}
    with ExitStack() as stack:
        stack.callback(_remove_cluster, place, ports[7000])
        typed = 0
        for language, block in blocks(_adapted((GUIDES / name).read_text(), ports)):
            if file := re.match(r"# (\S+)\n", block):
                (folder / file[1]).write_text(block)
            for command, shown in commands(block) if language == "console" else ():
                typed += 1
                if command.endswith("&"):
                    background = stack.enter_context(place.start("sh", "-c", f"exec {command[:-1]}"))
                elif command == "kill $! && wait $!":
                    background.terminate()
                    background.communicate(timeout=DEADLINE_SECONDS)
                else:
                    status, out, errors = place.call("sh", "-c", command)
                    assert status == 0 and matches(shown, out), f"$ {command}\n{out}{errors}"
        assert typed


def _adapted(page: str, ports: dict[int, int]) -> str:
    """Use free ports in place of the default ones, and print replies as on a terminal."""
    page = page.replace("shoal up --plain", "shoal up --plain --plain-port 6379")
    page = page.replace("shoal up", "shoal up --port 7000")
    page = page.replace("shoal cli", "shoal cli --no-raw")
    return re.sub(r"\b\d{4}\b", lambda number: str(ports.get(int(number[0]), number[0])), page)


def _remove_cluster(place: Place, port: int) -> None:
    """A guide ends with this step, unless it fails before."""
    if (place.folder / "state/shoal" / str(port)).exists():
        place.call("shoal", "down", "--delete", str(port))
