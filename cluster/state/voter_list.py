"""The list of voters, and the status in which a node reports it. See docs/internals/voters.md."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple, TypeAlias

from shoal.cluster.state.markers import NO_TERM, Term, format_ids, parse_ids, parse_number, parse_term

MODULE_ID = int.from_bytes(b"ShoalVot")
"""A status travels as a MODULE message, which other servers ignore."""

Ballot: TypeAlias = Term
"""A proposal number, as in Paxos: a counter, and the ID of the node that may change the list under it."""
Group: TypeAlias = frozenset[str]
PRIMARIES: Group = frozenset()
"""The group of the primaries with slots, whichever nodes those are."""
_PRIMARIES_NAME = "primaries"
CACHED_LISTS = 16
"""All peers repeat the same list, or a few while it changes."""


class VoterList(NamedTuple):
    """A versioned quorum configuration, of the voters or of the fencing table's acceptors."""

    ballot: Ballot = NO_TERM
    """The ballot under which this list was written."""
    step: int = 0
    """How many lists were written before it under that ballot."""
    groups: tuple[Group, ...] = (PRIMARIES,)
    """One group, or in joint consensus the old and then the new one. A quorum is a majority of each."""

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
        return _format_voter_list(self)


FIRST_LIST = VoterList()


@lru_cache(CACHED_LISTS)
def _format_voter_list(voters: VoterList) -> str:
    groups = (format_ids(group) or _PRIMARIES_NAME for group in voters.groups)
    return "/".join((str(voters.ballot), str(voters.step), *groups))


@lru_cache(CACHED_LISTS)
def parse_voter_list(text: str) -> VoterList:
    """Parse `ballot/step/group[/group]`. Raises ValueError."""
    ballot, step, *groups = text.split("/")
    if len(groups) not in (1, 2):
        raise ValueError("a voter list needs one or two groups")
    parsed = tuple(PRIMARIES if group == _PRIMARIES_NAME else parse_ids(group) for group in groups)
    return VoterList(parse_term(ballot), parse_number(step), parsed)


class VoterStatus(NamedTuple):
    """The message in which a node reports its saved ballot and list."""

    ballot: Ballot
    """The greatest ballot that the sender knows. It confirms no change under a smaller one."""
    voters: VoterList
    """The newest list that the sender knows."""
    has_directive: bool
    """Whether the sender has `cluster-replicas-vote`."""
    is_witness: bool
    """Whether the sender votes without holding data."""
    shared_state_digest: str = ""
    """A digest of the shared users, functions and directives that the sender has saved.

    It is empty outside joint consensus, and without `cluster-shared-state`.
    """

    def encode(self) -> bytes:
        # Without the last flag, a node of 0.7 would give a self-managing cluster no extra voters.
        flags = f"{self.has_directive:d} {self.is_witness:d} 1"
        return f"{self.ballot} {self.voters} {flags} {self.shared_state_digest}".rstrip().encode()

    @classmethod
    @lru_cache(CACHED_LISTS)
    def decode(cls, payload: bytes) -> VoterStatus:
        """Parse a status, ignoring fields that later versions may add. Raises ValueError."""
        ballot, voters, has_directive, is_witness, _, *later = payload.decode("ascii").split()
        return cls(
            parse_term(ballot),
            parse_voter_list(voters),
            has_directive=has_directive == "1",
            is_witness=is_witness == "1",
            shared_state_digest=later[0] if later else "",
        )
