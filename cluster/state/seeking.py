"""What nodes tell each other through their seeds, and what they remember of it. See layout/discovery.py."""

from __future__ import annotations

from dataclasses import field
from enum import StrEnum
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
from shoal.cluster.state.names import bus_address
from shoal.cluster.state.spec import Spec, format_layout, parse_layout, parse_spec
from shoal.support.lazy_dataclasses import dataclass

MAX_NOTE_LENGTH = 400


class Phase(StrEnum):
    EMPTY = "empty"
    """It has never been a member, and has nothing to lose."""
    JOINING = "joining"
    """It has saved a cluster's spec, and knows none of the members yet."""
    MEMBER = "member"
    EXCLUDED = "aside"
    """It neither founds nor joins a cluster, and admits no node."""


class Hello(NamedTuple):
    """How a node introduces itself, in a call or in the answer."""

    phase: Phase
    spec: Spec | None
    layout: Layout | None
    """Its directive."""
    zone: str
    is_witness: bool
    addresses: frozenset[Seed] | None
    """Where an empty node has reason to expect other nodes. None while one of its seeds does not resolve."""
    promises: Promises
    proposal: BootstrapPlan | None
    note: str
    """Why it stands aside, or what it waits for."""
    called: tuple[str, ...] = ()
    """In a call: the IP address that was dialed, then the names for which the caller gets only that."""

    def encode(self) -> bytes:
        addresses = " ".join(f"{ip}/{port}" for ip, port in sorted(self.addresses or ()))
        lines = (
            self.phase,
            self.spec or "",
            format_layout(self.layout) if self.layout else "",
            self.zone,
            int(self.is_witness),
            "?" if self.addresses is None else addresses,
            self.promises,
            self.proposal or "",
            self.note[:MAX_NOTE_LENGTH],
            " ".join(self.called),
        )
        return "\n".join(map(str, lines)).encode("ascii", "replace")

    @classmethod
    def decode(cls, payload: bytes) -> Hello:
        """Raises ValueError. Later versions may add lines."""
        lines = payload.decode("ascii").split("\n")
        phase, spec, layout, zone, is_witness, addresses, promises, proposal, note = lines[:9]
        if not note.isprintable():
            raise ValueError("a note has control characters")
        return cls(
            Phase(phase),
            parse_spec(spec) if spec else None,
            parse_layout(layout) if layout else None,
            zone,
            is_witness == "1",
            None if addresses == "?" else frozenset(map(_parse_address, addresses.split())),
            parse_promises(promises),
            parse_plan(proposal) if proposal else None,
            note[:MAX_NOTE_LENGTH],
            tuple("".join(lines[9:10]).split()),
        )


def _parse_address(text: str) -> Seed:
    ip, port = text.split("/")
    if not bus_address(ip):
        raise ValueError(f"{ip[:50]!r} is not an address")
    return Seed(ip, parse_port(port))


class Peer(NamedTuple):
    """A node that has sent its hello."""

    seat: Endpoint
    hello: Hello


@dataclass(slots=True)
class Call:
    """Our talk with whichever node has an address."""

    link: int = 0
    dialed_ms: int = 0
    heard_ms: int = 0
    """The time of the last answer on `link`, or else of its creation."""
    sent: Hello | None = None
    sent_ms: int = 0
    peer: Peer | None = None
    """The last answer, as long as `link` is open."""
    error: str = ""
    """Why the last attempt to connect has failed."""


@dataclass(slots=True)
class DiscoveryState:
    """A node's search for its cluster and its spec. What must survive a restart is in the view."""

    resolved: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The latest addresses of each seed's name."""
    own_names: dict[str, str] = field(default_factory=dict)
    """The names that give a loopback address only on this machine, and what they give elsewhere."""
    leads: dict[Seed, int] = field(default_factory=dict)
    """The addresses of recent lookups and callers, and when each was last seen."""
    calls: dict[Seed, Call] = field(default_factory=dict)
    candidates: frozenset[str] = frozenset()
    """The nodes that could found a cluster, ever since `changed_ms`."""
    changed_ms: int = 0
    proposal: BootstrapPlan | None = None
    obstacle: str = ""
    """Why this node is not in a cluster yet."""
    logged: str = ""
    next_log_ms: int = 0
    new_directive: Layout | None = None
    """The changed `cluster-layout` that this member has started with, until it is in force."""
