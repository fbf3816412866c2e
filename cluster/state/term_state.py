"""A node's part in choosing its shard's term, and the status that it sends to the shard's other nodes."""

from __future__ import annotations

from typing import Final, NamedTuple

from shoal.cluster.state.markers import (
    NO_POSITION,
    NO_TERM,
    UNMARKED_KEYS,
    Marker,
    Persistence,
    Position,
    Term,
    format_ids,
    parse_ids,
    parse_number,
    parse_term,
)

MODULE_ID = int.from_bytes(b"ShoalDur")
"""A status travels as a MODULE message, which other servers ignore."""
NO_SHARD = "-"
"""The shard in the status of a node that is not in durable mode."""


class TermStatus(NamedTuple):
    """The message in which a node reports its promise and its position to its shard."""

    shard: str
    """The sender's shard ID, or `NO_SHARD`."""
    promised: Term
    """It confirms no write of an earlier term. If this names the sender, it is its proposal."""
    position: Position
    """How recent its data is, like the last log term and index of Raft."""
    nodes: frozenset[str]
    """The nodes of the shard in the sender's view."""
    is_complete: bool
    """Whether it still has every write that it has confirmed."""
    wants_to_lead: bool
    """Whether it is a primary, or a replica in an election."""
    is_leading: bool
    """Whether it has won the promised term, and serves in it."""
    has_directive: bool = True
    """Whether it has `cluster-durable-replicas`, without which it never leads."""

    def encode(self) -> bytes:
        flags = "".join("01"[flag] for flag in (self.is_complete, self.wants_to_lead, self.is_leading))
        fields = (self.shard, self.promised, *self.position, format_ids(self.nodes), flags)
        return " ".join(map(str, (*fields, int(self.has_directive)))).encode()

    @classmethod
    def decode(cls, payload: bytes) -> TermStatus:
        """Parse a status, ignoring fields that later versions may add. Raises ValueError."""
        shard, promised, term, sequence, nodes, flags, *more = payload.decode("ascii").split()
        is_complete, wants_to_lead, is_leading = (flag == "1" for flag in flags)
        position = parse_term(term), parse_number(sequence)
        return cls(
            shard,
            parse_term(promised),
            position,
            parse_ids(nodes),
            is_complete,
            wants_to_lead,
            is_leading,
            has_directive=more[:1] != ["0"],
        )


class TermState:
    """A node's in-memory state in durable mode.

    A restart or a move to another shard discards it. The promise itself is saved with the view.
    """

    def __init__(self, shard: str, marker: Marker | None = None, *, has_directive: bool = True) -> None:
        self.shard: Final = shard
        self.has_directive = has_directive
        """Whether `cluster-durable-replicas` is set. Without it, the node never leads."""
        self.dataset_marker: Marker | None = None
        """The replication stream's last marker, which numbers its writes. It may be from another shard."""
        self.has_keys = False
        """Whether the dataset has keys of this shard. This matters only without a marker."""
        self.marker: Marker | None = None
        """The dataset's last marker, if it is from this shard."""
        self.position = NO_POSITION
        """How recent our data is: the term and sequence number of the last marker."""
        self.set_dataset(marker, has_keys=False)
        self.complete_at: Position | None = None
        """The position that includes every write which this node may have confirmed. None if unknown."""
        self.awaits_leader = False
        """Whether this node restarted complete, and has neither led since nor heard from a leader."""
        self.persistence: Persistence | None = None
        """None until the server first reports it."""
        self.position_saved_ms = 0
        """When we last updated our position in nodes.conf."""
        self.statuses: dict[str, TermStatus] = {}
        """The latest status of each of the other nodes."""
        self.nodes: frozenset[str] = frozenset()
        """The nodes of the shard in our view, including this one."""
        self.have_left: set[str] = set()
        """The nodes that have told this one, which lacks the directive, that they are not in durable mode."""
        self.quiet: dict[str, tuple[int, int]] = {}
        """Without the directive: the times of each node's first and last packet since its latest status."""

        self.is_candidate = False
        """Whether this replica's election needs a term now."""
        self.proposed: Term | None = None
        """The last term for which we have asked for promises."""
        self.won: Term | None = None
        """The `proposed` term, once a quorum has promised it. It is always the term that we have promised."""
        self.forced: Term | None = None
        """The term that an operator imposed with TAKEOVER."""
        self.force_at_ms = 0
        """During a TAKEOVER: when to stop waiting for silent nodes."""
        self.leading: Term | None = None
        """The term in which this primary may send markers now."""
        self.waiting_since_ms = 0
        """Since when this node has been trying to win a term, or 0."""
        self.answered: set[str] = set()
        """The nodes whose status has arrived since then."""
        self.obstacle = ""
        """What this node is waiting for, if that takes long."""
        self.awaited: frozenset[str] = frozenset()
        """While there is an obstacle: the nodes of the shard that have newer writes, or may have."""
        self.replicated_marker: Marker | None = None
        """Our latest change of term or members that has enough copies to go into the fencing table."""
        self.agreed_marker: Marker | None = None
        """The latest such change that a quorum has saved there."""
        self.detached = ""
        """A replica that this primary leaves out of the members, for the layout."""
        self.rival = NO_TERM
        """Another node's proposal."""
        self.rival_until_ms = 0
        """Until then we let that node try, and do not outbid it."""

    def set_dataset(self, marker: Marker | None, *, has_keys: bool) -> None:
        """Set `dataset_marker` and `has_keys`, and derive `marker` and `position`. Nothing else sets them."""
        self.dataset_marker = marker
        self.has_keys = has_keys
        if marker is not None and marker.shard == self.shard:
            self.marker = marker
            self.position = marker.position
        else:
            self.marker = None
            self.position = UNMARKED_KEYS if has_keys else NO_POSITION

    @property
    def is_complete(self) -> bool:
        """Whether this node still has every write that it ever confirmed for this shard."""
        return self.complete_at is not None and self.position >= self.complete_at

    @property
    def is_recovering(self) -> bool:
        """Whether the shard may have moved on without this node."""
        return self.awaits_leader or not self.is_complete

    @property
    def nodes_ahead(self) -> list[str]:
        """The IDs of the nodes that have reported newer data than ours."""
        position = self.position
        return [node for node, status in self.statuses.items() if status.position > position]
