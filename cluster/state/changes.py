"""Describe how a view has changed.

A node uses this for its history. The tool uses it for Redis and Valkey nodes, which keep none.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.cluster.slot_sets import without
from shoal.cluster.state.history import Kind, Note, Tag

REPORTERS_NAMED = 10


class Outline(NamedTuple):
    """What a view says about one node. `primary` is an id, and empty for a primary."""

    address: str
    primary: str
    config_epoch: int
    slots: int


def suspected(node: str) -> Note:
    return Note(Kind.PFAIL, node, f"{node} does not answer on the cluster bus")


def failed(node: str, reporters: Iterable[str] = ()) -> Note:
    names = sorted(reporters)
    source = f", as reported by {', '.join(names[:REPORTERS_NAMED])}" if names else ""
    rest = f" and {len(names) - REPORTERS_NAMED} more" if len(names) > REPORTERS_NAMED else ""
    return Note(Kind.FAIL, node, f"{node} has failed{source}{rest}")


def recovered(node: str) -> Note:
    return Note(Kind.RECOVERED, node, f"{node} answers again")


def joined(node: str) -> Note:
    return Note(Kind.MEMBER, node, f"{node} joined the cluster")


def state_changed(ok: bool) -> Note:
    return Note(Kind.STATE, "", f"The cluster is {'ok' if ok else 'down'}")


def differences(before: Mapping[str, Outline], after: Mapping[str, Outline]) -> Iterator[Note]:
    """The changes of members, roles, epochs and slots between two views, each given by node id."""
    owned = 0
    for node, new in after.items():
        owned |= new.slots
        if new != before.get(node):
            yield from _node_changes(node, new, before)
    for node, old in before.items():
        if unowned := without(old.slots, owned):
            yield Note(Kind.SLOTS, node, f"Former slots of {node} have no owner", unowned)
        if node not in after:
            yield Note(Kind.MEMBER, node, f"{node} was removed from the cluster")


def _node_changes(node: str, new: Outline, before: Mapping[str, Outline]) -> Iterator[Note]:
    old = before.get(node)
    if old is None:
        yield joined(node)
        old = Outline(new.address, "", new.config_epoch, 0)
    if old.address and new.address and old.address != new.address:
        yield Note(Kind.MEMBER, node, f"{node} changed its address from {old.address} to {new.address}")
    gained = without(new.slots, old.slots)
    if old.primary and not new.primary and gained:
        yield Note(Kind.FAILOVER, node, f"{node} took over from {old.primary}", gained)
        gained = 0
    elif old.primary != new.primary:
        role = f"replica of {new.primary}" if new.primary else "primary"
        yield Note(Kind.ROLE, node, f"{node} became a {role}")
    if not new.primary and new.config_epoch != old.config_epoch:
        yield Note(Kind.EPOCH, node, f"{node} has config epoch {new.config_epoch}")
    for source, outline in before.items() if gained else ():
        if moved := outline.slots & gained:
            yield Note(Kind.SLOTS, node, f"{node} received slots from {source}", moved)
            gained &= ~moved
    if gained:
        yield Note(Kind.SLOTS, node, f"{node} claimed slots", gained, (Tag.CLAIMED,))
