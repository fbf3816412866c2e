"""The hello: the message with which nodes introduce themselves during discovery (see discovery.py)."""

from __future__ import annotations

from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

from shoal.cluster.settings import Layout, Seed
from shoal.cluster.state.bootstrap_plans import (
    BootstrapPlan,
    Endpoint,
    Promises,
    parse_plan,
    parse_port,
    parse_promises,
)
from shoal.cluster.state.desired_state import DesiredState, format_layout, parse_desired_state, parse_layout
from shoal.cluster.state.names import bus_address

MAX_NOTE_LENGTH = 400
CACHED_HELLOS = 32
"""A peer repeats its hello with each poll."""
_UNRESOLVED = "?"


class Phase(StrEnum):
    """How far a node is on its way into a self-managing cluster. The values are part of the wire format."""

    EMPTY = "empty"
    """The node has never been a member, and has no data to lose."""
    JOINING = "joining"
    """The node has saved a cluster's desired state, and knows none of the members yet."""
    MEMBER = "member"
    """The node has a desired state, and either peers or slots."""
    EXCLUDED = "aside"
    """The node neither bootstraps nor joins a cluster, and admits no other node."""


class Hello(NamedTuple):
    """A node's description of itself, in a request or a reply. The wire format is one line for each field."""

    phase: Phase
    desired_state: DesiredState | None
    """The desired state of the cluster that the sender is in, or is joining."""
    layout: Layout | None
    """The sender's own `cluster-layout` directive."""
    zone: str
    """The sender's `availability-zone`."""
    is_witness: bool
    """Whether the sender has `cluster-witness`, and so cannot be part of a shard."""
    addresses: frozenset[Seed] | None
    """Where an empty sender expects other nodes. None while one of its seeds does not resolve."""
    promises: Promises
    """The ballot and the bootstrap plans that the sender has promised."""
    proposal: BootstrapPlan | None
    """The plan that the sender asks the receiver to promise."""
    note: str
    """Why the sender is excluded, or what it waits for."""
    dialed: tuple[str, ...] = ()
    """In a request: the IP address that the sender dialed, then the names that it resolves to only that."""

    def encode(self) -> bytes:
        addresses = " ".join(f"{ip}/{port}" for ip, port in sorted(self.addresses or ()))
        lines = (
            self.phase,
            self.desired_state or "",
            format_layout(self.layout) if self.layout else "",
            self.zone,
            int(self.is_witness),
            _UNRESOLVED if self.addresses is None else addresses,
            self.promises,
            self.proposal or "",
            self.note[:MAX_NOTE_LENGTH],
            " ".join(self.dialed),
        )
        return "\n".join(map(str, lines)).encode("ascii", "replace")

    @classmethod
    @lru_cache(CACHED_HELLOS)
    def decode(cls, payload: bytes) -> Hello:
        """Parse a hello, ignoring lines that later versions may add. Raises ValueError."""
        lines = payload.decode("ascii").split("\n")
        phase, desired, layout, zone, is_witness, addresses, promises, proposal, note, dialed, *_ = lines
        if not note.isprintable():
            raise ValueError("a note has control characters")
        return cls(
            phase=Phase(phase),
            desired_state=parse_desired_state(desired) if desired else None,
            layout=parse_layout(layout) if layout else None,
            zone=zone,
            is_witness=is_witness == "1",
            addresses=None if addresses == _UNRESOLVED else frozenset(map(_parse_address, addresses.split())),
            promises=parse_promises(promises),
            proposal=parse_plan(proposal) if proposal else None,
            note=note[:MAX_NOTE_LENGTH],
            dialed=tuple(dialed.split()),
        )


def _parse_address(text: str) -> Seed:
    ip, port = text.split("/")
    if not bus_address(ip):
        raise ValueError(f"{ip[:50]!r} is not an address")
    return Seed(ip, parse_port(port))


class Peer(NamedTuple):
    """A discovered node, with its latest hello."""

    endpoint: Endpoint
    hello: Hello
