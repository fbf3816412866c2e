"""Shoal's own variables in the `vars` line of nodes.conf. Redis and Valkey skip them.

A view and its saved form both inherit `Variables`. So one declaration here is enough for a value to be saved,
parsed and restored. The line lists the variables in this order, and leaves out those that have their default.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import field, fields
from enum import IntEnum
from functools import cache
from typing import Any, NamedTuple, TypeVar

from shoal.cluster.settings import Layout
from shoal.cluster.state.bootstrap_plans import NO_PROMISES, Promises, parse_promises
from shoal.cluster.state.desired_state import DesiredState, format_layout, parse_desired_state, parse_layouts
from shoal.cluster.state.drain_records import NO_DRAINS, Drains, parse_drains
from shoal.cluster.state.fencing_table import EMPTY_TABLE, FencingTable, parse_fencing_table
from shoal.cluster.state.loss_record import LossRecord, parse_loss_record
from shoal.cluster.state.markers import (
    NO_TERM,
    SavedPosition,
    Term,
    format_ids,
    parse_ids,
    parse_number,
    parse_term,
)
from shoal.cluster.state.stop_records import CleanStop, parse_clean_stop
from shoal.cluster.state.voter_list import FIRST_LIST, Ballot, VoterList, parse_voter_list
from shoal.support.lazy_dataclasses import dataclass

T = TypeVar("T")


class AfterReset(IntEnum):
    """Whether a node that was reset may join a cluster by itself, through its seeds or an invitation."""

    MAY_JOIN = 0
    STAYS_OUT = 1


def parse_after_reset(text: str) -> AfterReset:
    return AfterReset.STAYS_OUT if int(text) else AfterReset.MAY_JOIN


class Variable(NamedTuple):
    """The name and the text form of one variable."""

    name: str
    parse: Callable[[str], Any]
    """Raises ValueError."""
    format: Callable[[Any], str]
    """Returns one word."""
    written_with: str = ""
    """Another attribute. The variable is written exactly if that one is."""
    before: str = ""
    """For a variable of a subclass: the attribute that follows it in the line."""


def variable(
    name: str, default: T, parse: Callable[[str], T], format: Callable[[T], str] = str, **place: str
) -> T:
    """Declare a dataclass field that nodes.conf stores under `name`."""
    return field(default=default, metadata={Variable: Variable(name, parse, format, **place)})


def flag(name: str) -> bool:
    return variable(name, False, lambda text: bool(int(text)), lambda _: "1")


def ids(name: str, **place: str) -> frozenset[str]:
    return variable(name, frozenset(), parse_ids, format_ids, **place)


@dataclass(slots=True, eq=False, repr=False, kw_only=True)
class Variables:
    desired_state: DesiredState | None = variable("charter", None, parse_desired_state)
    """The cluster's id and the layout in force, if it manages itself."""
    fencing_table: FencingTable = variable("clusterRecord", EMPTY_TABLE, parse_fencing_table)
    """The metadata that fences stale nodes."""
    started_with: tuple[Layout, ...] = variable(
        "startedWith", (), parse_layouts, lambda layouts: "+".join(map(format_layout, layouts))
    )
    """The `cluster-layout` of the last start, and of a later CONFIG REWRITE (see desired_states.py)."""
    promises: Promises = variable("foundingPromises", NO_PROMISES, parse_promises)
    """The plans for a new cluster that this empty node has accepted."""
    is_leaving: bool = flag("leaving")
    """Whether we were sent CLUSTER LEAVE."""
    awaits_copy: bool = flag("awaitsCopy")
    """Whether we have changed shards or restarted empty, and not synced since."""
    replaces: frozenset[str] = ids("replaces")
    """The lost nodes whose place we have taken, until all were told to forget them (see newcomer.py)."""
    after_reset: AfterReset | None = variable("wasReset", None, parse_after_reset)
    """Set from a CLUSTER RESET until we are in a cluster again. None on a node that is new."""
    recent_offset: int | None = variable("recentOffset", None, parse_number)
    """Set while this replica may take over and its files are current: an offset that they reach."""
    recent_is_snapshot: bool = flag("recentSnapshot")
    """Whether those files are a snapshot, as opposed to an AOF."""
    clean_stop: CleanStop | None = variable("cleanStop", None, parse_clean_stop)
    """Set from a stop with current data files until the next start (see clean_stops.py)."""
    has_left_early: bool = flag("leftEarly")
    """Whether our primary may have gone on without this replica, which has not synced since."""
    may_have_diverged: bool = flag("mayHaveDiverged")
    """Whether we were replaced as a primary while we took writes, and have not synced since."""
    retired: frozenset[str] = ids("durableRetired")
    """In durable mode, the failed nodes of the shard that no longer count (see shard_nodes.py)."""
    former_shard_ids: frozenset[str] = ids("formerShards")
    """Earlier ids of our shard's data, which data files may still have (see shard_data.py)."""
    drains: Drains = variable("drainedShards", NO_DRAINS, parse_drains)
    """The latest shards that have given away all keys, for their nodes that were away (drained_shards.py)."""
    keeps_lost_keys: bool = flag("keepsLostKeys")
    """Whether our shard has lost its last slot, and we have kept its keys and got no others since."""
    promoted_replicas: frozenset[str] = ids("promotedReplicas")
    """On a primary: its replicas that have become primaries without leaving the shard (see own_role.py)."""
    doubted_handoffs: frozenset[str] = ids("doubtedHandoffs")
    """The names of the handoffs that may be outdated (see inherited_handoffs.py)."""
    last_loss: LossRecord | None = variable("lastLoss", None, parse_loss_record)
    """Our latest report of discarded writes. No rule reads it."""
    last_save_ms: int = variable("lastSave", 0, parse_number)
    """The time in our latest snapshot's signature, or 0. An older file was put into our folder."""
    forgotten_voters: frozenset[str] = ids("votersForgotten")
    """The voters that CLUSTER FORGET has removed, as opposed to those that we have yet to meet."""
    voters: VoterList = variable("voters", FIRST_LIST, parse_voter_list, written_with="ballot")
    """The newest list of the nodes that vote in failure detection and elections."""
    ballot: Ballot = variable("votersBallot", NO_TERM, parse_term)
    """The greatest known ballot for a change of `voters` (see reconfiguration.py)."""
    promised_term: Term = variable("durableTerm", NO_TERM, parse_term)
    """In durable mode, this node confirms no write of an earlier term (see terms.py)."""
    saved_position: SavedPosition | None = None
    """It ends the line, under a name that depends on its value (see config_file.py)."""

    @property
    def stays_out(self) -> bool:
        return self.after_reset is AfterReset.STAYS_OUT

    def variables(self) -> dict[str, Any]:
        """The values above, by attribute."""
        return {name: getattr(self, name) for name in _attribute_names()}

    @classmethod
    @cache
    def table(cls) -> dict[str, Variable]:
        """The declarations by attribute, in the order of the line."""
        rows = {entry.name: entry.metadata[Variable] for entry in fields(cls) if entry.metadata}
        order = sorted(
            rows, key=lambda key: (list(rows).index(rows[key].before or key), not rows[key].before)
        )
        return {key: rows[key] for key in order}


@cache
def _attribute_names() -> list[str]:
    return [entry.name for entry in fields(Variables)]
