"""The diagram in ARCHITECTURE.md has the imports between the cluster's protocols, and no others."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NO_PROTOCOLS = {"bus", "nodes_conf", "state"}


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
    arrows = {(protocol, "membership") for protocol in protocols - {"membership"}}  # the text has these
    for source, both_ways, targets in re.findall(r"(\w+) (<?)--> (.*)", page):
        for target in targets.split(" & "):
            arrows |= {(source, target), (target, source)} if both_ways else {(source, target)}
    assert set(re.findall(r'(\w+)\["', page)) == protocols
    assert arrows == imports
