"""The list of voters, and the status in which a node reports it. See docs/internals/voters.md."""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from shoal.cluster.state.markers import NO_TERM, Term, format_ids, parse_ids, parse_number, parse_term

MODULE_ID = int.from_bytes(b"ShoalVot")
"""A status travels as a MODULE message, which other servers ignore."""

Ballot: TypeAlias = Term
"""One node's permission to change the list."""
Group: TypeAlias = frozenset[str]
PRIMARIES: Group = frozenset()
"""The group of the primaries with slots, whichever nodes those are."""
_PRIMARIES_NAME = "primaries"


class VoterList(NamedTuple):
    """`groups` has one entry, or during a change the old and the new one. A majority must be one of each."""

    ballot: Ballot = NO_TERM
    step: int = 0
    groups: tuple[Group, ...] = (PRIMARIES,)

    @property
    def version(self) -> tuple[Ballot, int]:
        return self.ballot, self.step

    @property
    def ids(self) -> Group:
        """The nodes that the groups name."""
        return frozenset().union(*self.groups)

    @property
    def is_joint(self) -> bool:
        """Whether a reconfiguration is under way, so that the list has both the old and the new group."""
        return len(self.groups) > 1

    @property
    def is_primaries(self) -> bool:
        """Whether only the primaries vote, as in Redis Cluster."""
        return self.groups == (PRIMARIES,)

    @property
    def name(self) -> str:
        """What messages call the voters."""
        return "primaries" if self.is_primaries else "voters"

    def __str__(self) -> str:
        groups = (format_ids(group) or _PRIMARIES_NAME for group in self.groups)
        return "/".join((str(self.ballot), str(self.step), *groups))


FIRST_LIST = VoterList()


def parse_voter_list(text: str) -> VoterList:
    """Raises ValueError."""
    ballot, step, *groups = text.split("/")
    if len(groups) not in (1, 2):
        raise ValueError("a voter list needs one or two groups")
    parsed = tuple(PRIMARIES if group == _PRIMARIES_NAME else parse_ids(group) for group in groups)
    return VoterList(parse_term(ballot), parse_number(step), parsed)


class VoterStatus(NamedTuple):
    ballot: Ballot
    """The greatest ballot that the sender knows. It helps no earlier one to change the list."""
    voters: VoterList
    has_directive: bool
    is_witness: bool

    def encode(self) -> bytes:
        return f"{self.ballot} {self.voters} {self.has_directive:d} {self.is_witness:d}".encode()

    @classmethod
    def decode(cls, payload: bytes) -> VoterStatus:
        """Raises ValueError. Later versions may add fields."""
        ballot, voters, has_directive, is_witness, *_ = payload.decode("ascii").split()
        return cls(parse_term(ballot), parse_voter_list(voters), has_directive == "1", is_witness == "1")
