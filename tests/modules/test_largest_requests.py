"""A node with 1 GiB survives the largest and most repetitive requests of each type."""

from __future__ import annotations

from functools import partial

import pytest

from shoal.node.implementation import IS_COMPILED
from tests.modules.largest_requests import FAMILIES, capped_node

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not IS_COMPILED, reason="the limits take minutes to reach in pure Python"),
]


@pytest.mark.parametrize("name", FAMILIES)
def test_each_request_gets_a_reply_or_a_clear_error(tmp_path, name):
    family = partial(FAMILIES[name], every=7) if name.startswith("json") else FAMILIES[name]
    with capped_node(tmp_path) as (node, ask):
        for command in family():
            error = ask(command)
            assert not any(fault in error for fault in ("internal", "unknown", "wrong number")), command[:3]
        assert node.ask("PING") == "PONG"
        assert "Out of memory" not in node.log
