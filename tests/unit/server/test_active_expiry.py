"""Expired keys are deleted in the background, one batch per turn."""

from __future__ import annotations

import pytest

from shoal.node.dataset.database import Database
from shoal.node.server.jobs.active_expiry import EXPIRED_KEYS_PER_TURN
from tests.unit.server.client import World


def test_a_turn_deletes_its_share_and_wants_another_while_keys_are_due() -> None:
    world = World()
    client = world.client()
    shares = 3
    for key in range(shares * EXPIRED_KEYS_PER_TURN):
        client("SET", key, "v", "PX", 50)
    client("SET", "stays", "v", "PX", 60_000)
    world.pass_time(100)
    for left in range(shares - 1, 0, -1):
        assert len(world.server.keyspace) == left * EXPIRED_KEYS_PER_TURN + 1
        assert world.server.wants_turn
        world.pass_time(0)
    assert len(world.server.keyspace) == 1
    world.pass_time(0)
    assert not world.server.wants_turn


@pytest.mark.slow
@pytest.mark.parametrize(
    ("write", "counter"),
    [("SET {} v PX 1", "expired"), ("HSETEX h{} PX 1 FIELDS 1 f v", "expired_fields")],
)
def test_expiry_keeps_up_with_turns_that_write_more_than_a_batch(write: str, counter: str) -> None:
    world = World()
    client = world.client()
    per_turn, turns = 4 * EXPIRED_KEYS_PER_TURN, 6
    for turn in range(turns):
        for key in range(per_turn):
            client(*write.format(turn * per_turn + key).split())
        world.pass_time(20)
    assert getattr(world.server.keyspace, counter) >= (turns - 1) * per_turn


def test_writes_without_an_expiry_do_not_enlarge_a_batch() -> None:
    world = World()
    client = world.client()
    keys = range(5 * EXPIRED_KEYS_PER_TURN)
    for key in keys:
        client("SET", key, "v", "PX", 1)
    world.pass_time(20)
    for key in keys:
        client("SET", f"plain{key}", "v")
    before = world.server.keyspace.expired
    world.pass_time(0)
    assert world.server.keyspace.expired - before == EXPIRED_KEYS_PER_TURN


def test_the_fields_of_one_hash_expire_in_batches() -> None:
    world = World()
    count = 3 * EXPIRED_KEYS_PER_TURN
    world.client()(
        "HSETEX", "h", "PX", 50, "FIELDS", count, *(word for n in range(count) for word in (n, "v"))
    )
    for batches, milliseconds in enumerate((100, 0, 0), 1):
        world.pass_time(milliseconds)
        assert world.server.keyspace.expired_fields == batches * EXPIRED_KEYS_PER_TURN
    assert len(world.server.keyspace) == 0


def test_a_hash_with_field_expiries_does_not_split_the_batch_of_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    world, limits = World(), []
    world.client()("HSETEX", "h", "EX", 600, "FIELDS", 1, "f", "v")
    world.client()("SET", "k", "v", "PX", 1)
    monkeypatch.setattr(Database, "expire_due", lambda database, limit: limits.append(limit) or 0)
    world.pass_time(100)
    assert limits == [EXPIRED_KEYS_PER_TURN]
