"""Which evictions fail a move of slots between full caches of Redis."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import pytest

from shoal.cli.migration import evictions
from shoal.cli.migration.plan_runner import PlanRunner
from tests.cli.conftest import ask, client, shoal
from tests.cli.slots.slot_keys import fill, keys_in_slots
from tests.support.peers import REDIS88_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS88_SERVER)]


@pytest.fixture
def server_program() -> Path:
    return REDIS88_SERVER


def make_full_cache(address: str, tag: str) -> None:
    """With an LRU policy, Redis answers OOM if its sample of the one slot meets only empty buckets."""
    fill(address, [f"{tag}{number}" for number in range(300)], size=2000)
    with client(address) as link:
        limit = link.info("memory")["used_memory"] + 500_000
    ask(address, "CONFIG SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random")


def overfill(address: str, prefix: str) -> None:
    for number in range(50):
        fill(address, [f"{prefix}:{number}"], size=4000)


def test_a_move_fails_if_its_source_begins_to_evict(cluster: list[str], monkeypatch) -> None:
    source, target = cluster[:2]
    fill(source, keys_in_slots(range(1), 5))
    make_full_cache(source, "{b}")
    execute = PlanRunner.execute

    async def execute_with_buffers(runner: PlanRunner, *arguments) -> None:
        await execute(runner, *arguments)
        overfill(source, "{b}")

    monkeypatch.setattr(PlanRunner, "execute", execute_with_buffers)
    moved = shoal("reshard", source, "--to", target, "--ranges", "0", "--yes")
    assert moved.status == 1
    assert f"[ERR] {source} evicted" in moved.out


def test_a_cache_under_load_may_evict_while_no_key_arrives(cluster: list[str], monkeypatch) -> None:
    source, target = cluster[:2]
    make_full_cache(source, "{b}")
    make_full_cache(target, "{c}")
    read_evicted = evictions._read_evicted
    rounds = count()

    async def read_under_load(*arguments) -> dict[str, int]:
        overfill(source, f"{{b}}{next(rounds)}")
        overfill(target, f"{{c}}{next(rounds)}")
        return await read_evicted(*arguments)

    monkeypatch.setattr(evictions, "_read_evicted", read_under_load)
    monkeypatch.setattr(evictions, "_PROBE_SECONDS", 0)
    moved = shoal("reshard", source, "--to", target, "--ranges", "0", "--yes")
    assert moved.status == 0, moved
