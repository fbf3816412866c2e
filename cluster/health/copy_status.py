"""Decides whether this replica's copy of the data may lead its shard.

`of` sums up what the node knows about its copy in one `CopyStatus`. `_MAY_LEAD` says which statuses each
kind of takeover accepts. Other modules only collect the evidence:

- failover/shard_data.py: whether the dataset is this shard's at all.
- data_age.py: how long the replica has been out of sync, and whether it has missed an import.
- clean_stops.py: whether it has reached the offset at which its primary has stopped.
- durable/terms.py: in durable mode, whether it has every confirmed write. That takes the answers of the
  shard's other nodes, so it is decided during the election.
"""

from __future__ import annotations

from enum import Enum, auto

from shoal.cluster.health import clean_stops, data_age
from shoal.cluster.state.context import Context


class CopyStatus(Enum):
    """What a replica knows about its copy. The values explain a refusal."""

    CURRENT = "this replica was in sync a short while ago"
    NEEDS_CHECK = "only the voters can tell whether this replica has missed writes"
    UNCHECKABLE = (
        "disconnected from the primary for longer than allowed, "
        "and too few voters can tell whether it has missed writes"
    )
    TOO_OLD = "disconnected from the primary for longer than allowed"
    NOT_SYNCED = "this replica's data is from old files or a replaced primary, and it has not synced since"
    CRASHED = "this replica has crashed or has never synced, and its primary may have saved more writes"
    MISSED_IMPORT = "this replica may lack the keys of slots that its primary has imported"
    BEHIND = "the primary has stopped with writes that this replica lacks"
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
    Takeover.ELECTION: frozenset({CopyStatus.CURRENT, CopyStatus.NEEDS_CHECK}),
    Takeover.UNCHECKED_ELECTION: _ANY_COPY,
    Takeover.DURABLE_ELECTION: _ANY_STATUS,
    Takeover.MANUAL: _ANY_COPY,
    Takeover.WITHOUT_VOTES: _ANY_STATUS,
}


def of(context: Context) -> CopyStatus:
    """Return the status of this replica's copy."""
    if not context.has_shard_data:
        return CopyStatus.NO_COPY
    if context.myself.is_outdated:
        return _why_outdated(context)
    if clean_stops.has_lost_offset(context):
        return CopyStatus.CRASHED
    if clean_stops.is_behind(context):
        return CopyStatus.BEHIND
    if data_age.was_in_sync_lately(context):
        return CopyStatus.CURRENT
    if context.view.is_majority_where(lambda node: node.is_myself or node.tracks_data_age):
        return CopyStatus.NEEDS_CHECK
    return CopyStatus.UNCHECKABLE


def _why_outdated(context: Context) -> CopyStatus:
    if context.missed_import.may_lack_keys and context.missed_import.heard_ms:
        return CopyStatus.MISSED_IMPORT
    return CopyStatus.NOT_SYNCED if context.primary_last_seen_ms is None else CopyStatus.TOO_OLD


def may_lead(context: Context, takeover: Takeover) -> bool:
    """Whether this node's copy is good enough for this kind of takeover."""
    return of(context) in _MAY_LEAD[takeover]


def kind_of_election(context: Context) -> Takeover:
    """Return the kind of takeover that a failure of our primary leads to."""
    if context.durable_state is not None and context.durable_state.marker is not None:
        return Takeover.DURABLE_ELECTION
    primary = context.myself.primary
    has_lost_its_data = primary is not None and primary.has_declared_own_failure
    if has_lost_its_data or not context.settings.replica_validity_factor:
        return Takeover.UNCHECKED_ELECTION
    return Takeover.ELECTION


def needs_check(context: Context) -> bool:
    """Whether an election depends on the age of our copy, and our own clock cannot vouch for it."""
    return kind_of_election(context) is Takeover.ELECTION and of(context) is not CopyStatus.CURRENT
