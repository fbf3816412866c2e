"""Majority quorums, for failure detection, elections, reconfiguration and the fencing table.

Any two majorities of one group share a node. While a group is reconfigured, a decision needs a *joint*
majority, of both the old and the new group, as in Raft.

The write and takeover quorums of a durable shard are not majorities. See `Members` in state/markers.py.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet

MIN_VOTERS = 3
"""The size of the smallest group that still has a majority after one failure."""


def majority(size: int) -> int:
    """Return how many nodes are a majority of a group of this size."""
    return size // 2 + 1


def is_majority(group: frozenset[str], ids: Collection[str]) -> bool:
    """Whether `ids` include more than half of `group`. An empty group has no majority."""
    return len(group.intersection(ids)) >= majority(len(group))


def is_joint_majority(groups: Iterable[frozenset[str]], ids: Collection[str]) -> bool:
    """Whether `ids` include a majority of each group."""
    for group in groups:  # noqa: SIM110 (a generator would double the cost, after every event)
        if not is_majority(group, ids):
            return False
    return True


def can_reconfigure(
    groups: Iterable[frozenset[str]], supporters: AbstractSet[str], gone: AbstractSet[str]
) -> bool:
    """Whether the supporters include, of each group, a majority or else all nodes that are not `gone`.

    The second case lets a cluster recover from the loss of a quorum. It is safe only if the nodes in `gone`
    really take no further part.
    """
    return all(is_majority(group, supporters) or group - gone <= supporters for group in groups)
