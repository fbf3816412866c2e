"""Shoal has each command of Redis 8.8 and Redis Stack, or the manual says why not."""

import re

import pytest

from tests.architecture.source_index import ROOT
from tests.unit.server.client import World

pytestmark = pytest.mark.peers


@pytest.mark.parametrize("server", ["oracle", "oracle88"])
def test_the_manual_lists_exactly_the_missing_commands(server, request):
    real = {name.decode().upper() for name in request.getfixturevalue(server).run("COMMAND", "LIST").value}
    missing = real - set(map(str.upper, World().client()("COMMAND", "LIST")))
    page = (ROOT / "docs/reference/compatibility.md").read_text()
    table = page.partition("| Missing command |")[2].split("\n\n")[0]
    assert {name.partition("|")[0] for name in missing} == set(re.findall(r"\w+\.\w+", table.upper()))
