"""The values of durable mode: terms, the members of a shard, and the markers that carry them.

A primary puts a marker into the replication stream after each batch of writes. It travels with the data
into AOFs and snapshots, so every copy of a shard knows how recent it is. See docs/internals/durable-mode.md.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from enum import Enum
from functools import lru_cache
from typing import NamedTuple, TypeAlias

MAX_DIGITS = 18
CACHED_TERMS = 256
"""Terms and ballots rarely change, and every status repeats them."""


class Term(NamedTuple):
    """One period in which one node leads a shard. The node's id breaks ties."""

    number: int
    node: str

    def __str__(self) -> str:
        return f"{self.number}-{self.node}"


Position: TypeAlias = tuple[Term, int]
"""The term and the sequence number of a dataset's last marker. A greater position is more recent."""

NO_TERM = Term(0, "0" * 40)
NO_POSITION: Position = (NO_TERM, 0)
UNMARKED_KEYS: Position = (NO_TERM, 1)
"""The position of keys from before the shard's first term. They beat a primary that restarted empty."""


class Persistence(Enum):
    """How a node persists the markers that it confirms."""

    MEMORY = "its files may lack some"
    AOF = "each is fsynced before it counts"
    SHUTDOWN = "it has stopped, and confirms no more"


class SavedPosition(NamedTuple):
    """In nodes.conf: the node has every write that it has confirmed if its files reach this position."""

    persistence: Persistence
    position: Position


class Members(NamedTuple):
    """The nodes that may confirm a write, including the primary, and how many of them must."""

    ids: frozenset[str]
    copies: int

    def is_write_quorum(self, nodes: AbstractSet[str], in_shard: AbstractSet[str]) -> bool:
        """Whether `nodes` are enough members, or all that an operator has not removed from the shard."""
        return len(self.ids & nodes) >= self.copies or self.ids & in_shard <= nodes

    def is_takeover_quorum(self, nodes: AbstractSet[str]) -> bool:
        """Whether `nodes` overlap with every write quorum."""
        return len(self.ids & nodes) > max(len(self.ids) - self.copies, 0)

    def __str__(self) -> str:
        return f"{self.copies}:{format_ids(self.ids)}"


class Marker(NamedTuple):
    """An entry in the replication stream that numbers the writes before it.

    `members` normally has one entry. During a change, it has the old members and then the new ones, and a
    quorum must be one of both.
    """

    sequence: int
    term: Term
    shard: str
    members: tuple[Members, ...]

    @property
    def position(self) -> Position:
        return self.term, self.sequence

    @property
    def ids(self) -> frozenset[str]:
        if len(self.members) == 1:
            return self.members[0].ids
        return self.members[0].ids | self.members[-1].ids

    def __str__(self) -> str:
        return "/".join(map(str, (self.sequence, self.term, self.shard, *self.members)))


# Parsing. These functions raise ValueError.


def parse_marker(text: str, previous: Marker | None = None) -> Marker:
    """Parse `sequence/term/shard/members[/members]`.

    A marker that differs from the previous one only in its sequence number may be just that number.
    """
    if previous is not None and "/" not in text:
        return Marker(parse_number(text), previous.term, previous.shard, previous.members)
    sequence, term, shard, *members = text.split("/")
    if len(members) not in (1, 2):
        raise ValueError("a marker needs one or two sets of members")
    return Marker(
        parse_number(sequence), parse_term(term), parse_id(shard), tuple(map(parse_members, members))
    )


@lru_cache(CACHED_TERMS)
def parse_term(text: str) -> Term:
    number, _, node = text.partition("-")
    return Term(parse_number(number), parse_id(node))


def parse_position(text: str) -> Position:
    term, _, sequence = text.partition("/")
    return parse_term(term), parse_number(sequence)


def parse_members(text: str) -> Members:
    copies, _, ids = text.partition(":")
    return Members(parse_ids(ids), parse_number(copies))


def parse_number(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= MAX_DIGITS):
        raise ValueError(f"{text[:50]!r} is not a valid number")
    return int(text)


def parse_ids(text: str) -> frozenset[str]:
    return frozenset(map(parse_id, text.split("+")))


def format_ids(ids: AbstractSet[str]) -> str:
    return "+".join(sorted(ids))


def parse_id(text: str) -> str:
    if not (text.isascii() and text.isalnum() and len(text) == 40):
        raise ValueError(f"{text[:50]!r} is not a valid id")
    return text
