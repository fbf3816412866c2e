"""A node with 1 GiB survives the largest and most repetitive requests of each type."""

from __future__ import annotations

from functools import partial

import pytest

from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.dump_payload import seal
from shoal.node.persistence.rdb_primitives import compressed_head
from tests.modules.largest_requests import FAMILIES, capped_node

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not IS_COMPILED, reason="the limits take minutes to reach in pure Python"),
]

REACHED_LIMITS = {
    "json_paths": ("too many values", "larger than 512 MB"),
    "json_commands": ("too many values", "recursion limit"),
    "time_series": ("too many samples", "too many filters", "SELECTED_LABELS"),
    "filters": ("too many items", "no memory"),
    "sketches": ("too many items",),
}


@pytest.mark.parametrize("name", FAMILIES)
def test_each_request_gets_a_reply_or_a_clear_error(tmp_path, name):
    family = partial(FAMILIES[name], every=7) if name.startswith("json") else FAMILIES[name]
    with capped_node(tmp_path) as (node, ask):
        refusals = ""
        for command in family():
            refusals += (error := ask(command))
            assert not any(fault in error for fault in ("internal", "unknown", "wrong number")), command[:3]
        assert all(limit in refusals for limit in REACHED_LIMITS[name]), refusals
        assert node.ask("PING") == "PONG"
        assert "Out of memory" not in node.log


def test_a_payload_that_expands_beyond_the_memory_is_refused(tmp_path):
    copies = 5_000_000
    packed = b"\x00x" + b"\xe0\xff\x00" * copies
    payload = seal(b"\x00" + compressed_head(len(packed), 1 + 264 * copies) + packed)
    with capped_node(tmp_path) as (node, ask):
        assert "no memory" in ask(("RESTORE", "a", 0, payload))
        assert node.ask("DBSIZE") == 0
