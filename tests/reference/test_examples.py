"""The programs and terminal sessions of the reference and of upgrades.md work as printed."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.runs import Place
from tests.cli.transcripts import commands, matches
from tests.embedded.projects import DOCS, extract, run_pytest
from tests.processes.nodes import wait_until
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes


def test_the_python_examples_pass(tmp_path: Path) -> None:
    extract("reference/python-api.md", tmp_path)
    extract("reference/plain-port.md", tmp_path)
    assert "6 passed" in run_pytest(tmp_path)


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    """A terminal whose local server has two shards."""
    place, port, plain_port = Place(tmp_path), free_ports(4)[0], free_ports(4)[0]
    patient = "--cluster-manual-failover-timeout 600000"
    try:
        run(place, f"shoal up --detach --primaries 2 --port {port} --plain-port {plain_port} -- {patient}")
        yield place
    finally:
        place.call("shoal", "down", "--delete", str(port))


def run(place: Place, command: str, shown: str = "") -> str:
    status, out, errors = place.call("sh", "-c", command)
    assert status == 0 and matches(shown, out), f"$ {command}\n{out}{errors}"
    return out


def repeat(place: Place, command: str) -> None:
    """For the commands with which the reader waits for a state."""
    wait_until(lambda: place.call("sh", "-c", command)[0] == 0, command)


def steps(place: Place, page: str, *headings: str) -> list[tuple[str, str]]:
    """The commands under these headings. As in a new cluster, the ports from 7000 on name primaries first."""
    status = json.loads(run(place, "shoal status --json"))
    nodes = sorted(status["nodes"], key=lambda node: (node["role"], node["slots"]))
    text = (DOCS / page).read_text().replace("redis://127.0.0.1:6379/1", status["url"])
    text = re.sub(r"\b700([0-3])\b", lambda port: nodes[int(port[1])]["address"].split(":")[1], text)
    sections = dict(part.split("\n", 1) for part in re.split(r"\n#+ ", re.sub(r"\n +", "\n", text)))
    blocks = [re.findall(r"```console\n(.*?)```", sections[heading], re.DOTALL) for heading in headings]
    assert all(blocks)
    return commands("".join(map("".join, blocks)))


def test_the_commands_for_a_running_cluster(place: Place) -> None:
    versions, _install, backup, check, promote, role = steps(
        place, "operations/upgrades.md", "Prepare", "Upgrade without downtime", "By hand"
    )
    for step in (versions, backup, check, promote):
        run(place, *step)
    repeat(place, role[0])

    for headings in (("shoal cli", "Administration", "Plain clients"), ("Stop, kill or restart one node",)):
        repeat(place, check[0])
        for step in steps(place, "reference/command-line.md", *headings):
            run(place, *step)
