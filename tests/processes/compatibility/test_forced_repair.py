"""A Shoal replica keeps the last copy of its shard's keys if their slot is forced to a Redis primary."""

from __future__ import annotations

from functools import partial

import pytest

from shoal.cluster.slots import key_slot
from tests.processes.local_cluster import shoal
from tests.processes.mixed_cluster import follows, id_of, introduce, is_healthy, replicate, started
from tests.processes.nodes import SHOAL, wait_until
from tests.support.peers import REDIS8_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS8_SERVER)]


def test_a_replica_keeps_a_copy_before_it_syncs_with_the_new_owner(tmp_path):
    slot = key_slot(b"lost")
    with started(tmp_path, [(str(REDIS8_SERVER),), SHOAL, SHOAL]) as nodes:
        redis, primary, replica = nodes
        redis.ask("CLUSTER", "ADDSLOTSRANGE", 0, slot - 1, slot + 1, 16383)
        redis.ask("CLUSTER", "SET-CONFIG-EPOCH", 100)
        primary.ask("CLUSTER", "ADDSLOTS", slot)
        primary.ask("CLUSTER", "SET-CONFIG-EPOCH", 1)
        introduce(nodes)
        replicate(replica, primary)
        for node in nodes:
            wait_until(partial(is_healthy, node), f"node {node.port} serves")
        redis.ask("SET", "other", "value")  # so that the number of keys does not suggest a loss
        primary.ask("SET", "lost", "value")
        wait_until(lambda: replica.ask("DBSIZE") == 1, "the replica has the key")
        replica.ask("SAVE")
        replica.kill()
        primary.kill()

        redis.ask("CLUSTER", "SETSLOT", slot, "NODE", id_of(redis))
        replica.start()
        replica.ask("CLUSTER", "REPLICATE", id_of(redis))
        wait_until(partial(follows, replica, redis), "the replica follows the new owner")

        assert redis.ask("GET", "lost") is None
        restore = shoal("restore", redis.address, replica.directory / "dump.rdb.kept-1")
        assert restore.returncode == 0, restore.stderr
        assert redis.ask("GET", "lost") == "value"
