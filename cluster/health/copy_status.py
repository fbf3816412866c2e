"""Decides whether this replica's copy of the data may lead its shard.

`of` judges the copy by the shard's record, and sums that up in one `CopyStatus`. `_MAY_LEAD` says which
statuses each kind of takeover accepts. docs/internals/succession.md has both as a table. Other modules only
collect the evidence:

- records.py: the newest record that any node has shown us.
- clean_stops.py: whether the replica has left while its primary went on.
- data_age.py: how long it has been out of sync, and whether it has missed an import.
- failover/shard_data.py: whether the dataset is this shard's at all.
- durable/terms.py: in durable mode, whether it has every confirmed write. That takes the answers of the
  shard's other nodes, so it is decided during the election.
"""

from __future__ import annotations

from enum import Enum, auto

from shoal.cluster.health import data_age, records
from shoal.cluster.state.context import Context
from shoal.cluster.state.positions import Order


class CopyStatus(Enum):
    """What a replica knows about its copy. The values explain a refusal."""

    COMPLETE = "this replica has every acknowledged write"
    CURRENT = "this replica was in sync a short while ago"
    NEEDS_CHECK = "only the voters can tell whether this replica has missed writes"
    UNCHECKABLE = (
        "restarted or disconnected from the primary for longer than allowed, "
        "and too few voters can tell whether it has missed writes"
    )
    TOO_OLD = "disconnected from the primary for longer than allowed"
    NOT_SYNCED = "this replica's data is from old files or a replaced primary, and it has not synced since"
    CRASHED = "this replica has crashed or has never synced, and its primary may have saved more writes"
    LEFT_EARLY = "the primary may have saved writes that this replica lacks"
    MISSED_IMPORT = "this replica may lack the keys of slots that its primary has imported"
    BEHIND = "the primary has stopped with writes that this replica lacks"
    SUPERSEDED = "another replica may have won an election, and has not answered since"
    NO_COPY = "this replica does not have its primary's data yet"


class Takeover(Enum):
    """A way in which a replica replaces its primary."""

    ELECTION = auto()
    """The primary has failed, and may return with newer data."""
    UNCHECKED_ELECTION = auto()
    """The primary has returned without its data, or `cluster-replica-validity-factor` is 0."""
    DURABLE_ELECTION = auto()
    """The primary of a durable shard has failed or is behind, and the winner needs a term."""
    MANUAL = auto()
    """CLUSTER FAILOVER or a handover. The replica catches up first, unless the operator says FORCE."""
    WITHOUT_VOTES = auto()
    """CLUSTER FAILOVER TAKEOVER."""


_ANY_STATUS = frozenset(CopyStatus)
_ANY_COPY = _ANY_STATUS - {CopyStatus.NO_COPY}
_MAY_LEAD = {
    Takeover.ELECTION: frozenset({CopyStatus.COMPLETE, CopyStatus.CURRENT, CopyStatus.NEEDS_CHECK}),
    Takeover.UNCHECKED_ELECTION: _ANY_COPY,
    Takeover.DURABLE_ELECTION: _ANY_STATUS,
    Takeover.MANUAL: _ANY_COPY,
    Takeover.WITHOUT_VOTES: _ANY_STATUS,
}


def of(context: Context) -> CopyStatus:
    """Return the status of this replica's copy."""
    if not context.has_shard_data:
        return CopyStatus.NO_COPY
    if records.awaited_leader(context) is not None:
        return CopyStatus.SUPERSEDED
    record = records.of_primary(context)
    order = records.compare(context, record)
    if record is not None:
        if record.is_closed and order is Order.COVERS and not records.is_mixed(context.view):
            return CopyStatus.COMPLETE
        if record.is_saved and order is not Order.COVERS:
            return CopyStatus.BEHIND
    if context.myself.data_age.is_outdated:
        return _why_outdated(context)
    if context.startup.stream_seen_ms is None:
        return _after_restart(context, order)
    return _after_sync(context, order)


def _why_outdated(context: Context) -> CopyStatus:
    if context.missed_import.may_lack_keys and context.missed_import.heard_ms:
        return CopyStatus.MISSED_IMPORT
    return CopyStatus.NOT_SYNCED if context.primary_last_seen_ms is None else CopyStatus.TOO_OLD


def _after_sync(context: Context, order: Order) -> CopyStatus:
    """Judge a replica that has followed a primary since its start. Redis's rule applies while that is recent.

    It relies on our having heard of any clean stop. So we must have run while this primary did.
    """
    if data_age.was_in_sync_lately(context):
        return CopyStatus.CURRENT
    if context.primary_last_seen_ms is None and not context.myself.shard_primary.contact.data_received_ms:
        return CopyStatus.NOT_SYNCED
    if not data_age.is_late(context):  # we have yet to reach a new primary
        return CopyStatus.CURRENT if records.is_mixed(context.view) else CopyStatus.NEEDS_CHECK
    if context.settings.single_shard and _has_record_to_go_by(context):
        return CopyStatus.NEEDS_CHECK
    return _beyond_redis(context, order)


def _after_restart(context: Context, order: Order) -> CopyStatus:
    """Judge a replica that has only the data of its files. A single shard needs no offset to rank it."""
    if not (context.offset or context.settings.single_shard):
        return CopyStatus.CRASHED
    return _beyond_redis(context, order)


def _beyond_redis(context: Context, order: Order) -> CopyStatus:
    """Judge a restarted or late replica, which Redis never elects. Its primary must have had nothing more."""
    if not _has_record_to_go_by(context):
        return CopyStatus.UNCHECKABLE
    if context.view.has_left_early or order is Order.BEHIND or may_primary_have_more(context):
        return CopyStatus.LEFT_EARLY
    return CopyStatus.NEEDS_CHECK


def _has_record_to_go_by(context: Context) -> bool:
    """Whether we would know it if our primary had gone on without us."""
    return records.of_primary(context) is not None and not records.is_mixed(context.view)


def may_primary_have_more(context: Context) -> bool:
    """Whether a primary that we have heard may have files that are ahead of us. Sentinel would not ask.

    An AOF always may. A snapshot is no newer than the last offset that the primary has announced.
    """
    primary = context.myself.shard_primary
    if context.settings.single_shard or not primary.contact.data_received_ms:
        return False
    return not primary.allows_early_replacement or context.offset < primary.replication_offset


def may_lead(context: Context, takeover: Takeover) -> bool:
    """Whether this node's copy is good enough for this kind of takeover."""
    return of(context) in _MAY_LEAD[takeover]


def kind_of_election(context: Context) -> Takeover:
    """Return the kind of takeover that a failure of our primary leads to."""
    if context.durable_state is not None and context.durable_state.marker is not None:
        return Takeover.DURABLE_ELECTION
    primary = context.myself.primary
    has_lost_its_data = primary is not None and primary.failure.is_self_declared
    if has_lost_its_data or not context.settings.replica_validity_factor:
        return Takeover.UNCHECKED_ELECTION
    return Takeover.ELECTION


def needs_check(context: Context) -> bool:
    """Whether an election depends on the age of our copy, and our own clock cannot vouch for it."""
    return kind_of_election(context) is Takeover.ELECTION and of(context) is CopyStatus.NEEDS_CHECK
