from __future__ import annotations

import pytest

from shoal.cli.transfer import verifier
from tests.processes.nodes import running_node


@pytest.fixture(scope="module")
def _pair(tmp_path_factory):
    home = tmp_path_factory.mktemp("pair")
    with running_node(home / "a") as a, running_node(home / "b", "--save", "3600 1") as b:
        yield a, b


@pytest.fixture
def journals(monkeypatch, tmp_path):
    """The folder of this test's import journals."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "shoal-imports"


@pytest.fixture
def pair(_pair, journals, monkeypatch):
    """Two empty servers, which no import has seen."""
    monkeypatch.setattr(verifier, "_RECHECK_PAUSES_SECONDS", (0, 0))
    for node in _pair:
        node.ask("FLUSHALL")
    return _pair
