"""The page on plug-ins and its examples agree with `shoal.plugin`."""

import re

from shoal import plugin
from tests.architecture.source_index import ROOT


def test_the_manual_explains_every_name_of_shoal_plugin():
    manual = (ROOT / "deploy/plug-ins/README.md").read_text()
    assert [name for name in plugin.__all__ if not re.search(rf"`{name}\b", manual)] == []


def test_the_examples_import_nothing_else_of_shoal():
    for example in (ROOT / "deploy/plug-ins").glob("*.py"):
        assert set(re.findall(r"\bshoal\.\w+", example.read_text())) == {"shoal.plugin"}
