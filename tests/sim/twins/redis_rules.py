"""Turns simulated nodes into twins, by patches that take out each of Shoal's departures from Redis.

A new departure needs a patch here. Without one, both runs have it, and the preset cannot see what it costs.
`python -m tests.bench.schedules --servers twin redis88` shows how well the twin imitates real Redis.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from shoal.cluster.failover import election, empty_restart, resignation, saved_writes, voting
from shoal.cluster.health import clean_stops, cluster_state, copy_status, data_age, leader, records
from shoal.cluster.membership import failure_detection
from shoal.cluster.slot_owners import old_files
from shoal.node.runtime.disk import placed_snapshot
from shoal.node.runtime.disk.aof_appender import CannotPersist
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.disk.rdb_saver import RdbSaver
from shoal.node.server.replication.replication import Replication

DIRECTIVES = {"cluster_fast_failover": "no", "replica_kept_copies": 0}
ELECTION_DELAY_MS = 500
"""Redis waits this long after a FAIL, and up to as long again by chance."""


def _nothing(*arguments, **options):
    pass


def _never(*arguments):
    return False


def _schedule_election(context, is_manual, original=election._schedule):
    original(context, is_manual)
    context.election.jitter_ms = ELECTION_DELAY_MS + context.rng.randrange(ELECTION_DELAY_MS)


def _exit(saves, reason):
    saves.log.warning(f"Exiting, because nodes.conf cannot be saved: {reason}")
    raise CannotPersist


_PATCHES = [
    # There are no shard records, so no write waits for one, and no primary is re-elected.
    (leader, "leads", _never),
    (records, "store", _nothing),
    (records, "note_request", _nothing),
    # A clean stop leaves no trace in nodes.conf. A restarted primary serves after 2 s with whatever it has.
    (clean_stops, "stop", _nothing),
    (empty_restart, "start", _nothing),
    (Replication, "may_lack_writes", _never),
    (cluster_state, "_is_confirmed", lambda context: True),
    (old_files, "contradicts_ownership", _never),
    # A replica may take over if it has been in sync since its start, and lately. Nobody keeps count of that.
    (copy_status, "may_lead", lambda context, takeover: not data_age.is_late(context)),
    (copy_status, "needs_check", _never),
    (data_age, "count", _nothing),
    (data_age, "save", _nothing),
    # Only silence makes a node fail, and the report of that waits for the next ping.
    (failure_detection, "_down_alone_since_ms", _nothing),
    (failure_detection, "_notify_voters", _nothing),
    (resignation, "advance", _nothing),
    # An election always waits, yields to no other shard, and has one request. The winner does not save.
    (election, "_schedule", _schedule_election),
    (election, "knows_final_offsets", _never),
    (election, "_shard_delay_ms", lambda context: 0),
    (election, "_should_ask_again", _never),
    (election, "_have_voters_changed", _never),
    (voting, "_correct_epoch", _nothing),
    (saved_writes, "must_save_as_successor", _never),
    # A node loads whatever snapshot it finds, even that of its last full sync.
    (placed_snapshot, "protect", _nothing),
    (RdbSaver, "discard_if_incidental", _nothing),
    # A node cannot go on without nodes.conf.
    (NodesFileSaves, "_failed", _exit),
]


@contextmanager
def redis_rules() -> Iterator[None]:
    """Within the block, nodes that have the `DIRECTIVES` are twins."""
    with ExitStack() as stack:
        for owner, name, value in _PATCHES:
            stack.enter_context(patch.object(owner, name, value))
        yield
