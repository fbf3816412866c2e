"""In the diagram of ARCHITECTURE.md, each arrow is an import, and each import follows the arrows."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NO_PROTOCOLS = {"bus", "nodes_conf", "state"}


def paths(arrows: set[tuple[str, str]]) -> set[tuple[str, str]]:
    """Return the transitive closure."""
    longer = {(start, end) for start, middle in arrows for source, end in arrows if source == middle}
    return arrows if longer <= arrows else paths(arrows | longer)


def test_the_arrows_are_the_imports() -> None:
    protocols = {path.parent.name for path in ROOT.glob("cluster/*/__init__.py")} - NO_PROTOCOLS
    imports = {
        (protocol, imported)
        for protocol in protocols
        for path in (ROOT / "cluster" / protocol).rglob("*.py")
        for imported in re.findall(r"from shoal\.cluster\.(\w+)", path.read_text())
        if imported in protocols - {protocol}
    }
    page = (ROOT / "ARCHITECTURE.md").read_text()
    arrows = {
        (source, target)
        for source, targets in re.findall(r"(\w+) --> (.*)", page)
        for target in targets.split(" & ")
    }
    assert set(re.findall(r'(\w+)\["', page)) == protocols
    assert arrows <= imports <= paths(arrows)
    assert [source for source, target in paths(arrows) if source == target] == []
