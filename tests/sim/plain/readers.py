"""The actors that must miss nothing: a scanner, and a subscriber with its publisher."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from shoal.cluster.slots import SLOT_COUNT
from tests.sim.checkers import Violation
from tests.sim.nodes.client import Command
from tests.sim.plain.actor import Actor, Episode, Place, Stage, Steps, is_error

KINDS_OF_CHANNEL = ("key events", "shard channel", "channel")


def constant_keys(place: Place) -> list[bytes]:
    """They exist throughout, and each holds its own name."""
    return [place.key(f"constant{number}") for number in range(8)]


def _slots_of_database(place: Place) -> Sequence[int]:
    return [place.slot] if place.database else range(SLOT_COUNT)


class Scanner(Actor):
    """It keeps its cursor when it changes its entry. `places` must be all of one database."""

    def __init__(self, stage: Stage, places: Sequence[Place]) -> None:
        super().__init__(stage, places)
        self._keys = [key for place in places for key in constant_keys(place)]
        self._cursor, self._missing = b"0", set(self._keys)

    def work(self) -> Steps:
        if self.rng.random() < 0.2:
            yield from self._list_keys()
            return
        keys = self.rng.sample(self._keys, 3)
        replies = yield [("SCAN", self._cursor, "COUNT", self.rng.choice([3, 10, 100])), ("MGET", *keys)]
        if replies[1:] and not is_error(replies[1]) and replies[1] != keys:
            raise Violation(f"mismatch: {self} got {replies[1]} for MGET {keys}")
        if replies and not is_error(replies[0]):
            self._cursor, found = replies[0]
            self._missing.difference_update(found)
            if self._cursor == b"0":
                if self._missing:
                    raise Violation(f"missed: the SCAN of {self} lacks {sorted(self._missing)}")
                self._missing = set(self._keys)
                self.stage.counts["scans"] += 1

    def _list_keys(self) -> Steps:
        replies = yield [("KEYS", "*constant*")]
        if replies and not is_error(replies[0]):
            if wrong := [key for key in self._keys if replies[0].count(key) != 1]:
                raise Violation(f"missed: the KEYS of {self} lacks or repeats {wrong}")
            self.stage.counts["lists of keys"] += 1

    @property
    def slots(self) -> Sequence[int]:
        return _slots_of_database(self.places[0])


class Subscriber(Actor):
    """While it stays connected, it must hear all that is published after its subscription was confirmed.

    The bus carries an ordinary channel's messages, and may lose them in a fault. And a subscriber that begins
    with a primary does not hear that primary's rival.
    """

    def __init__(self, stage: Stage, place: Place, kind: str) -> None:
        super().__init__(stage, [place])
        self.kind, self.channel = kind, place.key(f"news{self.host}:")
        self.since: Episode | None = None
        """When the subscription of this connection was confirmed."""
        self.expected: set[bytes] = set()
        self._heard: set[bytes] = set()

    def work(self) -> Steps:
        pattern = b"__keyspace@%d__:%b*" % (self.places[0].database, self.channel)
        name = {"key events": "PSUBSCRIBE", "shard channel": "SSUBSCRIBE", "channel": "SUBSCRIBE"}[self.kind]
        self.expected, self._heard = set(), set()
        self.client.send((name, pattern if self.kind == "key events" else self.channel))
        self.client.on_event = self._listen
        yield from ()

    def _listen(self) -> None:
        client = self.client
        if client is None:
            return
        replies, client.replies = client.replies, []
        for reply in replies:
            self._hear(reply)
        if not self.is_connected:
            self.stage.note(f"{self} is disconnected")
            self.since = None

    def _hear(self, reply: Any) -> None:
        if is_error(reply):
            self.notice(f"got {reply}")
            self.hang_up()
        elif reply[0].endswith(b"subscribe"):
            self.since = self.stage.episode
        else:
            message = reply[2].rpartition(b":")[2]
            if message in self._heard and self.kind != "key events":
                raise Violation(f"duplicated: {self} has heard {reply} twice")
            self._heard.add(message)

    @property
    def is_wanted(self) -> bool:
        return super().is_wanted and not self.is_connected

    def check(self) -> None:
        episode, missed = self.stage.episode, self.expected - self._heard
        if self.kind == "channel":
            may_miss = not episode.is_harmless or bool(episode.dead_nodes)
        else:
            may_miss = episode.may_lose_writes and self.since is episode
        if self.since is not None and not may_miss:
            self.stage.counts["messages"] += len(self.expected)
            if missed:
                raise Violation(f"gap: {self} has missed {sorted(missed)} of its {self.kind}")
        self.expected = set()

    @property
    def slots(self) -> Sequence[int]:
        return _slots_of_database(self.places[0])


class Publisher(Actor):
    def __init__(self, stage: Stage, subscriber: Subscriber) -> None:
        super().__init__(stage, subscriber.places)
        self._subscriber, self._last = subscriber, 0

    def work(self) -> Steps:
        self._last += 1
        subscriber, message = self._subscriber, b"%d" % self._last
        expected, key = subscriber.expected if subscriber.since else set(), subscriber.channel + message
        commands: dict[str, list[Command]] = {
            "key events": [("SET", key, 1), ("DEL", key)],
            "shard channel": [("SPUBLISH", subscriber.channel, message)],
            "channel": [("PUBLISH", subscriber.channel, message)],
        }
        replies = yield commands[subscriber.kind]
        if replies and not is_error(replies[0]):
            expected.add(message)

    @property
    def slots(self) -> Sequence[int]:
        """In database 0, PUBLISH goes to any shard."""
        return self._subscriber.slots if self._subscriber.kind == "channel" else super().slots
