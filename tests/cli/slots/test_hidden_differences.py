"""`shoal fix` keeps both values of a key even if DEBUG DIGEST-VALUE cannot tell them apart."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.cli.conftest import SHOAL_SERVER, Nodes, ask, node_id, shoal
from tests.cli.twins import FIRST_SLOT, tag
from tests.peers import STACK88_SERVER, needs

pytestmark = pytest.mark.processes

FAR_MS = 4_000_000_000_000
WRITES = {
    "json": "JSON.SET @ $ {number}",
    "series": "TS.ADD @ 1 {number}",
    "bloom": "BF.ADD @ {number}",
    "cuckoo": "CF.ADD @ {number}",
    "sketch": "CMS.INITBYDIM @ 20 2; CMS.INCRBY @ a {number}",
    "digest": "TDIGEST.CREATE @; TDIGEST.ADD @ {number}",
    "fields": "HSET @ a 1; HPEXPIREAT @ {number} FIELDS 1 a",
}


def write(address: str, key: str, script: str, number: int) -> None:
    for command in script.format(number=number).split("; "):
        ask(address, *(key if word == "@" else word for word in command.split()))


@pytest.mark.parametrize(
    "program",
    [
        pytest.param(SHOAL_SERVER, id="shoal"),
        pytest.param(STACK88_SERVER, id="redis", marks=needs(STACK88_SERVER)),
    ],
)
def test_fix_keeps_both_values_of_each_type(program, tmp_path):
    scripts = {tag(FIRST_SLOT) + name: script for name, script in WRITES.items()}
    with ExitStack() as stack:
        cluster = Nodes(program, tmp_path, stack).start(3)  # these nodes allow DEBUG
        assert shoal("create", *cluster, "--yes").status == 0
        source, target, _ = cluster
        for key, script in scripts.items():
            write(source, key, script, FAR_MS)
        ask(target, "CLUSTER", "SETSLOT", FIRST_SLOT, "IMPORTING", node_id(source))
        ask(source, "MIGRATE", *target.split(":"), "", 0, 60_000, "KEYS", *scripts)
        for key, script in scripts.items():
            write(source, key, script, FAR_MS + 1000)

        fixed = shoal("fix", source, "--yes", "--json")

        assert fixed.status == 0, fixed
        assert {conflict["key"] for conflict in fixed.document["conflicts"]} == scripts.keys()
        assert sum(ask(address, "DBSIZE") for address in cluster) == 2 * len(scripts)
