"""A plain client that repeats one kind of work, and what it has to know of the trial."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any

import hiredis

from shoal.cli.errors import ReplyError
from shoal.cli.torture.history import History
from shoal.cluster.slots import home_slot
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of
from tests.sim.nodes.node import PLAIN_PORT, Node

SLOTS = (0, 6000, 12000)
"""The busy slots of database 0. None of them is a home slot."""
PROMPT_MS = NODE_TIMEOUT_MS // 2
"""A reply that takes longer has waited for a fault."""
_TEMPORARY = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "NOREPLICAS")
_DISCARDED = "EXECABORT Transaction discarded because of: "

Steps = Generator[int | Sequence[Command], Any, None]
"""Yields commands and gets their replies, or yields a delay in milliseconds. Each burst ends a delay."""


@dataclass(frozen=True)
class Place:
    """A slot of database 0, or a whole database."""

    database: int
    slot: int

    @classmethod
    def whole(cls, database: int) -> Place:
        return cls(database, home_slot(database))

    def key(self, name: object) -> bytes:
        """In a whole database, keys have no slot in common."""
        return f"{f'db{self.database}:' if self.database else tag_of(self.slot)}{name}".encode()


@dataclass
class Episode:
    """What the clients may notice."""

    name: str
    may_lose_writes: bool = False
    """In the default mode. In both modes, a primary may then have a rival."""
    is_harmless: bool = False
    """Whether no client may notice it, unless it uses the nodes and slots below."""
    dead_nodes: Sequence[Node] = ()
    dead_slots: frozenset[int] = frozenset()
    holds_slots: bool = False
    """Whether a command may wait for as long as its slot moves."""


@dataclass
class Stage:
    cluster: Cluster
    rng: Random
    is_durable: bool
    history: History = field(default_factory=History)
    episode_of: list[Episode] = field(default_factory=list)
    """For each operation of the history."""
    episode: Episode = field(default_factory=lambda: Episode("start", is_harmless=True))
    counts: Counter[str] = field(default_factory=Counter)
    actors: list[Actor] = field(default_factory=list)
    connections: int = 0
    is_active: bool = False
    busy_until_ms: int = 0

    @property
    def now(self) -> int:
        return self.cluster.scheduler.now

    @property
    def keeps_writes(self) -> bool:
        return self.is_durable or not self.episode.may_lose_writes

    def note(self, text: str) -> None:
        self.cluster.log.append(f"{self.now} {text}")

    def burst(self, duration_ms: int) -> None:
        """Keep the clients busy. Otherwise they mostly sleep, which makes a trial cheap."""
        self.busy_until_ms = max(self.busy_until_ms, self.now + duration_ms)
        for actor in self.actors:
            actor.wake_soon()


class Actor:
    """It waits for a reply as long as it is connected. After that, it picks any node as its entry."""

    sends_in_pieces = True

    def __init__(self, stage: Stage, places: Sequence[Place]) -> None:
        self.stage, self.rng, self.places = stage, stage.rng, places
        self.host = f"10.1.0.{len(stage.actors)}"
        stage.actors.append(self)
        self.client: Client | None = None
        self.entry = stage.cluster.nodes[0]
        self.connection = 0
        """Differs for each connection of any actor."""
        self.patience_ms: float = 0
        """How long the next commands may block."""
        self._steps: Steps | None = None
        self._sleep: object = None

    def __repr__(self) -> str:
        places = " ".join(f"{each.database}/{each.slot}" for each in self.places)
        return f"{type(self).__name__} {self.host} of {places} through {self.entry}"

    def work(self) -> Steps:
        """One round. Each kind of actor has its own."""
        raise NotImplementedError

    def check(self) -> None:
        """Called after each episode, when the cluster has settled and all actors are idle."""

    @property
    def is_idle(self) -> bool:
        return self._steps is None

    @property
    def is_connected(self) -> bool:
        return self.client is not None and self.client.socket.is_open

    @property
    def is_wanted(self) -> bool:
        return self.stage.is_active

    def hang_up(self) -> None:
        if self.client is not None:
            self.client.socket.close()
        self.client = None

    # --- running -----------------------------------------------------------------------------------

    def wake_soon(self) -> None:
        if self._sleep is not None or self.is_idle:
            self._sleep_for(self.rng.randrange(10))

    def _sleep_for(self, delay_ms: int) -> None:
        self._sleep = sleep = object()
        self.stage.cluster.scheduler.after(delay_ms, lambda: self._sleep is sleep and self._advance(None))

    def _advance(self, replies: list[Any] | None) -> None:
        self._sleep = None
        if self._steps is None and not self.is_wanted:
            return
        self._steps = self._steps or self._round()
        try:
            step = self._steps.send(replies)
        except StopIteration:
            self._steps = None
            is_busy = self.stage.now < self.stage.busy_until_ms or not self.stage.is_active
            self._sleep_for(self.rng.randrange(1, 30) if is_busy else self.rng.randrange(300, 2000))
        else:
            self._sleep_for(step) if isinstance(step, int) else self._send(step)

    def _round(self) -> Steps:
        if not self.is_connected:
            stage = self.stage
            stage.connections += 1
            self.entry, self.connection = self.rng.choice(stage.cluster.nodes), stage.connections
            reader = hiredis.Reader(replyError=ReplyError)
            self.client = Client(stage.cluster.network, (self.entry.host, PLAIN_PORT), self.host, reader)
            self.client.on_event = self._check_connection
            yield [("HELLO", self.rng.choice([2, 3])), ("SELECT", self.places[0].database)]
        if self.is_connected:
            yield from self.work()

    def _send(self, commands: Sequence[Command]) -> None:
        """A pipeline leaves in pieces, so that some commands meet the replies of others on their way."""
        client, scheduler, began_ms = self.client, self.stage.cluster.scheduler, self.stage.now

        def check() -> None:
            if len(client.replies) >= len(commands) or not client.socket.is_open:
                replies, client.replies, client.on_event = client.replies, [], self._check_connection
                self._judge(commands, replies, began_ms)
                self._advance(replies)

        first, delay_ms = 0, 0
        while first < len(commands):
            last = first + self.rng.choice([1, 2, 3, 100] if self.sends_in_pieces else [100])
            scheduler.after(delay_ms, partial(client.send, *commands[first:last]))
            first, delay_ms = last, delay_ms + self.rng.randrange(1, 5)
        client.on_event = check
        scheduler.after(0, lambda: client.on_event())

    # --- what it may notice ------------------------------------------------------------------------

    def _judge(self, commands: Sequence[Command], replies: list[Any], began_ms: int) -> None:
        stage, patience_ms, self.patience_ms = self.stage, self.patience_ms, 0
        stage.counts["replies"] += len(replies)
        if len(replies) > len(commands):
            raise Violation(f"mismatch: {self} got {replies} for {commands}")
        for error in filter(is_error, replies):
            stage.counts["errors"] += 1
            if not str(error).removeprefix(_DISCARDED).startswith(_TEMPORARY):
                raise Violation(f"{self} got {error} among {replies} for {commands}")
            self.notice(f"got {error}")
        if len(replies) < len(commands):
            stage.counts["disconnects"] += 1
            self.notice(f"was disconnected after {replies} for {commands}")
        elif stage.now - began_ms > patience_ms + PROMPT_MS and not stage.episode.holds_slots:
            self.notice(f"waited {stage.now - began_ms} ms for {commands}")

    def _check_connection(self) -> None:
        if self.client is not None and self.client.replies:
            raise Violation(f"mismatch: {self} got {self.client.replies} for nothing")
        if not self.is_connected:
            self.notice("was disconnected while idle")

    def notice(self, what: str) -> None:
        episode = self.stage.episode
        self.stage.note(f"{self} {what}")
        is_hit = self.entry in episode.dead_nodes or not episode.dead_slots.isdisjoint(self.slots)
        if episode.is_harmless and not is_hit:
            raise Violation(f"disturbed by {episode.name}: {self} {what}")

    @property
    def slots(self) -> Sequence[int]:
        """Those that it depends on."""
        return [place.slot for place in self.places]


def is_error(reply: object) -> bool:
    """An error with the code of `lists.LYING_SCRIPT` is that script's result."""
    return isinstance(reply, ReplyError) and not str(reply).startswith("MOVED to length")
