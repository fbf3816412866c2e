"""One real state machine with scripted peers. A test supplies each message and inspects the effects."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import TypeVar

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import (
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    GossipEntry,
    Header,
    Message,
    MessageFlag,
    MessageType,
    NodeFlag,
    Ping,
)
from shoal.cluster.bus.versions import CURRENT
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.state.invariants import check
from shoal.cluster.state.positions import StreamPosition
from shoal.cluster.state.saved import SavedConfig, SavedNode
from tests.cluster.bitmaps import ranges_to_bitmap

START_MS = 1_700_000_000_000
TIMEOUT_MS = 1000
Kind = TypeVar("Kind", bound=fx.Effect)
Sent = TypeVar("Sent", bound=Message)

A, B, C, D, E, F = (letter * 40 for letter in "abcdef")
SLOTS = {A: (0, 5460), B: (5461, 10922), C: (10923, 16383)}


def member(node: str, primary: str | None = None, epoch: int = 0) -> SavedNode:
    """A primary with its third of the slots, or a replica."""
    number = "abcdef".index(node[0]) + 1
    return SavedNode(
        node,
        ip=f"10.0.0.{number}",
        tcp_port=7000,
        bus_port=17000,
        shard_id=(primary or node),
        flags=NodeFlag.REPLICA if primary else NodeFlag.PRIMARY,
        primary=primary,
        config_epoch=epoch,
        slots=() if primary or node not in SLOTS else (SLOTS[node],),
    )


STANDARD = (member(A, epoch=1), member(B, epoch=2), member(C, epoch=3), member(D, A), member(E, A))


class Stage:
    """The machine as `me`, a member of the standard cluster: primaries A, B, C, replicas D and E of A."""

    def __init__(
        self,
        me: str,
        members: tuple[SavedNode, ...] = STANDARD,
        *,
        epoch: int = 5,
        last_vote: int = 0,
        keys: dict[int, int] | None = None,
        connected: bool = True,
        first: ev.Event | None = None,
        **settings: object,
    ) -> None:
        self.keys = {1: 1} if keys is None else keys
        self.now_ms = START_MS
        options = ClusterSettings(node_timeout_ms=TIMEOUT_MS, tcp_port=7000, bus_port=17000)
        for name, value in settings.items():
            setattr(options, name, value)
        nodes = tuple(
            replace(node, flags=node.flags | NodeFlag.MYSELF) if node.id == me else node for node in members
        )
        saved = SavedConfig(nodes, current_epoch=epoch, last_vote_epoch=last_vote)
        self.machine = ClusterMachine(options, Random(7), self, saved, self.now_ms)
        self.view = self.machine.view
        self.members = {node.id: node for node in members}
        self.effects: list[fx.Effect] = []
        if first is not None:
            self.step(first)
        started = self.step(ev.Tick())
        for connect in [effect for effect in started if isinstance(effect, fx.Connect)] if connected else []:
            self.step(ev.LinkConnected(connect.link))
            self.view.links[connect.link].peer_knows_us = True  # scripted peers open no links by themselves
            self.receive(connect.node, self.ping(connect.node, MessageType.PONG))

    # The dataset

    def count_keys_in_slot(self, slot: int) -> int:
        return self.keys.get(slot, 0)

    def segments(self) -> list:
        return []

    saved_segments = segments

    def position(self) -> StreamPosition:
        return StreamPosition("0" * 40, 0)

    def has_had_writes(self) -> bool:
        return False

    def has_compared(self, replica_id: str) -> bool:
        return True

    def is_behind(self, replica_id: str, offset: int) -> bool:
        return True

    def ancestry(self) -> str:
        return ""

    def may_discard(self, drain: object) -> bool:
        return True

    def sizes(self) -> tuple[int, int]:
        return 0, 0

    def is_snapshot_incidental(self) -> bool:
        return False

    def is_empty(self) -> bool:
        return not self.keys

    # Driving

    def step(self, event: ev.Event) -> list[fx.Effect]:
        self.effects = self.machine.step(event, self.now_ms)
        problems = check(self.view)
        assert not problems, problems
        return self.effects

    def wait(self, duration_ms: int) -> list[fx.Effect]:
        """Advance the clock, ticking at each deadline. Returns all effects."""
        end_ms, seen = self.now_ms + duration_ms, []
        while (due_ms := self.machine.next_deadline()) <= end_ms:
            self.now_ms = max(due_ms, self.now_ms)
            seen += self.step(ev.Tick())
            assert self.machine.next_deadline() > self.now_ms, "the node would spin"
        self.now_ms = end_ms
        self.effects = seen
        return seen

    def ask(self, request: ev.AdminRequest) -> str:
        answers = [effect for effect in self.step(request) if isinstance(effect, fx.AnswerAdmin)]
        assert len(answers) == 1
        assert answers[0].is_error == (answers[0].text.split()[0] == "ERR")
        return answers[0].text

    def receive(self, node: str, message: Message, *, inbound: bool = False) -> list[fx.Effect]:
        """Deliver a message from `node`, on our link to it or on an inbound link."""
        known = self.view.nodes.get(node)
        own = known.link.id if known is not None and known.connected and not inbound else None
        number = "abcdef".index(node[0]) + 1
        return self.step(ev.MessageReceived(own or -number, message, f"10.0.0.{number}", "10.0.0.9"))

    # Messages from peers

    def header(self, node: str, **changes: object) -> Header:
        """The header that `node` sends in the stable cluster, with `changes` applied."""
        mine = self.members[node]
        primary = self.members[mine.primary] if mine.primary else mine
        header = Header(
            sender=node,
            current_epoch=self.view.current_epoch,
            config_epoch=primary.config_epoch,
            replication_offset=0,
            slots=ranges_to_bitmap(primary.slots),
            replica_of=mine.primary,
            ip="",
            port=7000,
            bus_port=17000,
            secondary_port=0,
            flags=mine.flags,
            cluster_ok=True,
            message_flags=MessageFlag.EXT_DATA | MessageFlag.REPLACE_EARLY,
            version_number=CURRENT,  # counts only with Shoal's flag
        )
        return header._replace(**changes)  # type: ignore[arg-type]

    def ping(
        self,
        node: str,
        kind: MessageType = MessageType.PING,
        gossip: tuple[GossipEntry, ...] = (),
        **changes: object,
    ) -> Ping:
        return Ping(kind, self.header(node, **changes), gossip)

    def entry(self, node: str, flags: NodeFlag | None = None, ip: str = "") -> GossipEntry:
        """A gossip entry about `node`."""
        saved = self.members.get(node)
        address = ip or f"10.0.0.{'abcdef'.index(node[0]) + 1}"
        known = saved.flags if saved is not None else NodeFlag.PRIMARY
        return GossipEntry(
            node, 0, self.now_ms // 1000, address, 7000, 17000, known | (flags or NodeFlag.NONE)
        )

    def pongs(self, *nodes: str) -> None:
        """Deliver a PONG from each of these nodes."""
        for node in nodes:
            self.receive(node, self.ping(node, MessageType.PONG))

    def fails(self, node: str, by: str) -> list[fx.Effect]:
        return self.receive(by, Fail(self.header(by), node))

    def request(self, node: str, epoch: int, flags: MessageFlag = MessageFlag.NONE) -> list[fx.Effect]:
        """`node` asks for a vote."""
        header = self.header(node, current_epoch=epoch, message_flags=flags | MessageFlag.EXT_DATA)
        return self.receive(node, FailoverAuthRequest(header))

    def votes(self, node: str, epoch: int) -> list[fx.Effect]:
        return self.receive(node, FailoverAuthAck(self.header(node, current_epoch=epoch)))

    # Inspecting the last effects

    def sent(self, kind: type[Sent], to: str | None = None) -> list[Sent]:
        """The messages of one type in the last effects, optionally only those to one node."""
        links = {link.id for link in self.view.links.values() if link.node and link.node.id == to}
        return [
            effect.message
            for effect in self.effects
            if isinstance(effect, fx.Send)
            and isinstance(effect.message, kind)
            and (to is None or effect.link in links)
        ]

    def emitted(self, kind: type[Kind]) -> list[Kind]:
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def log_lines(self) -> list[str]:
        return [line.text for line in self.emitted(fx.LogLine)]

    def comes_before(self, first: type[fx.Effect], second: type[Message]) -> bool:
        """Whether an effect of type `first` precedes every message of type `second`."""
        kinds = [type(e.message) if isinstance(e, fx.Send) else type(e) for e in self.effects]
        return first in kinds and second in kinds and kinds.index(first) < kinds.index(second)
