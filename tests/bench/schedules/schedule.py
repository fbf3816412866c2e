"""A schedule: machines, their settings, and what happens to them when. It is plain data, with a text form.

    snapshots, sync delay 5; m1=a1+b2 m2=b1+a2; 2.0 stop m1 for 0.5; 4.0 restore m1 m2 for 1.0 from 1.0

A node's letter is its shard, and number 1 is the first primary. Events name machines, because the roles at a
later time depend on the server. Each event includes its own end, so any subset of them is a schedule too.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum

NODE_TIMEOUT_MS = 2000
STEP_MS = 100
"""All times are multiples of this."""
_SAVE_RULES = "3600 1 300 100 60 10000"
PERSISTENCE = {
    "snapshots": {"save": _SAVE_RULES},
    "aof-everysec": {"save": _SAVE_RULES, "appendonly": "yes", "appendfsync": "everysec"},
    "aof-always": {"save": _SAVE_RULES, "appendonly": "yes", "appendfsync": "always"},
    "no-files": {"save": ""},
}
_SETTINGS = re.compile(rf"({'|'.join(PERSISTENCE)}), sync delay (\d+)")
_MACHINE = re.compile(r"(m\d+)=([abc]\d(?:\+[abc]\d)*)")
_EVENT = re.compile(r"(\d+\.\d) ([a-z-]+)((?: m\d+)+)(?: for (\d+\.\d))?(?: from (\d+\.\d))?")


class Kind(StrEnum):
    STOP = "stop"
    KILL = "kill"
    SAVE = "save"
    RESTORE = "restore"
    """A stop, after which the nodes start from an earlier copy of their folders."""
    FAIL_DISK = "fail-disk"
    """No file can be written, and no node starts."""


def seconds(ms: int) -> str:
    return f"{ms / 1000:.1f}"


def _ms(text: str | None) -> int:
    return round(1000 * float(text or 0))


def _match(pattern: re.Pattern[str], text: str) -> tuple[str, ...]:
    if not (found := pattern.fullmatch(text)):
        raise ValueError(f"cannot read {text!r}")
    return found.groups()


@dataclass(frozen=True, order=True)
class Event:
    at_ms: int
    kind: Kind
    machines: tuple[str, ...]
    for_ms: int = 0
    """The time until the nodes start again, or the disk heals."""
    backup_ms: int = 0
    """When the folders were copied, for a restore."""

    @property
    def end_ms(self) -> int:
        return self.at_ms + self.for_ms

    def __str__(self) -> str:
        text = f"{seconds(self.at_ms)} {self.kind} {' '.join(self.machines)}"
        if self.kind is not Kind.SAVE:
            text += f" for {seconds(self.for_ms)}"
        if self.kind is Kind.RESTORE:
            text += f" from {seconds(self.backup_ms)}"
        return text

    @classmethod
    def parse(cls, text: str) -> Event:
        at, kind, machines, duration, backup = _match(_EVENT, text)
        event = cls(_ms(at), Kind(kind), tuple(machines.split()), _ms(duration), _ms(backup))
        if str(event) != text or (event.kind is not Kind.SAVE and not event.for_ms):
            raise ValueError(f"{text!r} lacks a time, or has one too many")
        if event.backup_ms > event.at_ms:
            raise ValueError(f"{text!r} restores a later backup")
        return event


@dataclass(frozen=True)
class Schedule:
    persistence: str
    sync_delay: int
    """`repl-diskless-sync-delay`. Its default of 5 s keeps a replica behind for that long after a restart."""
    machines: dict[str, tuple[str, ...]]
    """The nodes of each machine."""
    events: tuple[Event, ...]

    @property
    def nodes(self) -> list[str]:
        return sorted(node for nodes in self.machines.values() for node in nodes)

    @property
    def shards(self) -> list[str]:
        return sorted({node[0] for node in self.nodes})

    @property
    def end_ms(self) -> int:
        """From this time on, all disks work and all nodes are meant to run."""
        return max((event.end_ms for event in self.events), default=0)

    @property
    def directives(self) -> dict[str, str]:
        """What every server gets. All other directives keep their defaults."""
        return {
            "cluster-enabled": "yes",
            "cluster-node-timeout": str(NODE_TIMEOUT_MS),
            "shutdown-timeout": str(NODE_TIMEOUT_MS // 1000),
            "repl-diskless-sync-delay": str(self.sync_delay),
            **PERSISTENCE[self.persistence],
        }

    def __str__(self) -> str:
        settings = f"{self.persistence}, sync delay {self.sync_delay}"
        machines = " ".join(f"{name}={'+'.join(nodes)}" for name, nodes in self.machines.items())
        return "; ".join([settings, machines, *map(str, self.events)])

    @classmethod
    def parse(cls, text: str) -> Schedule:
        """Read the text form. Raises ValueError."""
        if ";" not in text:
            raise ValueError("a schedule needs settings and machines")
        settings, layout, *lines = (" ".join(part.split()) for part in text.split(";"))
        persistence, sync_delay = _match(_SETTINGS, settings)
        pairs = (_match(_MACHINE, word) for word in layout.split())
        machines = {name: tuple(nodes.split("+")) for name, nodes in pairs}
        schedule = cls(persistence, int(sync_delay), machines, tuple(sorted(map(Event.parse, lines))))
        if unknown := {name for event in schedule.events for name in event.machines} - machines.keys():
            raise ValueError(f"there is no machine {min(unknown)}")
        if missing := {f"{shard}1" for shard in schedule.shards} - set(schedule.nodes):
            raise ValueError(f"no machine has the primary {min(missing)}")
        return schedule
