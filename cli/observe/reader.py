"""The commands that make one reading of a node."""

from __future__ import annotations

import time
from math import inf

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.observe.activity import Activity, Counts, difference, parse_counts
from shoal.cli.observe.events import NodeEvent, parse_events
from shoal.cli.observe.fields import as_list, as_map, as_number, as_text
from shoal.cli.observe.plain import plain_line
from shoal.cli.observe.reading import Reading
from shoal.cli.observe.slow_log import SlowLog, parse_spikes
from shoal.cli.observe.traffic import KeyMeter, SlotMeter
from shoal.cli.topology.info_fields import keys_by_database, parse_info
from shoal.cli.topology.migrations import Dialect, parse_migration
from shoal.cli.topology.plain_nodes import PlainNode
from shoal.cli.topology.views import LiveNode, parse_cluster_nodes
from shoal.cluster.slots import key_slot
from shoal.cluster.state.history import CAPACITY

TIMEOUT = 5.0
RETRY_REFUSED_SECONDS = 30
SETTINGS_SECONDS = 10
_SECTIONS = "clients memory persistence stats replication cpu commandstats errorstats keyspace"
_DIRECTIVES = (
    "cluster-node-timeout",
    "cluster-replica-validity-factor",
    "repl-ping-replica-period",
    "hotkeys-*",
)
_SUSPECTED_KEYS = 3


class Reader:
    """The state that is valid for one connection. The next one may reach another process."""

    def __init__(self, link: Client, with_traffic: bool) -> None:
        self._link, self._with_traffic = link, with_traffic
        self._slot_meter, self._key_meter, self._slow_log = (
            SlotMeter(self._ask),
            KeyMeter(),
            SlowLog(self._ask),
        )
        self._refusals: dict[str, tuple[float, ReplyError]] = {}
        """By command, when it was refused, and how."""
        self._titles = set[str]()
        """The first two words of each command that it has sent."""
        self._own = Counts()
        """What this connection has added to the node's counters since it last read them."""
        self._settings: dict[str, str] = {}
        self._settings_read_at = -inf
        self._started: float | None = None
        self._events: dict[int, NodeEvent] = {}
        self._cursor = 0
        self._last: Reading | None = None

    async def read(self) -> Reading:
        if trio.current_time() - self._settings_read_at >= SETTINGS_SECONDS:
            await self._read_settings()
        own, self._own = self._own, Counts()
        reading, last = await self._read_state(), self._last
        self._last = reading
        if last is not None:
            counts = difference(last.counts, reading.counts, own) if last.counts.calls else None
            seconds = reading.time - last.time
            reading.follow(last, Activity(seconds, counts) if counts is not None and seconds > 0 else None)
        if reading.is_cluster:
            await self._read_cluster(reading)
        if self._with_traffic:
            await self._read_traffic(reading)
        denied = (name for name, (_, error) in self._refusals.items() if error.code == "NOPERM")
        reading.forbidden = sorted({"INFO" if name.startswith("INFO") else name for name in denied})
        return reading

    async def _read_settings(self) -> None:
        """Read what rarely changes."""
        self._settings_read_at = trio.current_time()
        directives = (("CONFIG", "GET", name) for name in _DIRECTIVES)
        fields = _parse_fields(await self._ask_many(("INFO", "server"), ("INFO", "cluster"), *directives))
        self._settings |= fields
        if self._started is None and "uptime_in_seconds" in fields:
            self._started = time.time() - as_number(fields["uptime_in_seconds"])

    async def _read_state(self) -> Reading:
        is_cluster = self._settings.get("cluster_enabled") != "0"
        commands: list[Command] = [("INFO", *_SECTIONS.split()), ("TIME",)]
        if is_cluster:
            commands += [("CLUSTER", "NODES"), ("CLUSTER", "INFO")]
        if self._with_traffic:
            commands.append(("LATENCY", "HISTOGRAM"))
        started = time.time()
        info, clock, *others = await self._send(commands)
        round_trip = time.time() - started
        if isinstance(info, ReplyError) and info.code == "ERR":  # before Redis 7, INFO takes one section
            info = await self._ask(("INFO", "all"))
        fields = self._settings | _parse_fields([info])
        keys = sum(keys_by_database(fields).values())
        if is_cluster:
            view = parse_cluster_nodes(self._required(others[0], info))
            state = _parse_fields([others[1]])
            node = LiveNode(
                next(line for line in view if line.is_myself), self._link.address, keys, tuple(view), state
            )
            fields |= state
        else:
            self._required(info, info)
            line = plain_line(self._link.address, PlainNode(self._link.address, fields).primary)
            node = LiveNode(line, self._link.address, keys, (line,))
        counts = parse_counts(fields, others[-1] if self._with_traffic else None)
        return Reading(
            node,
            fields,
            started + round_trip / 2,
            round_trip,
            _parse_time(clock) or None,
            self._started,
            counts,
        )

    def _required(self, reply: Reply, info: Reply) -> str:
        """Without INFO, a plain node was taken for a cluster node. Then the error of INFO is the cause."""
        if isinstance(reply, bytes):
            return text_of(reply)
        errors = (each for each in (info, reply) if isinstance(each, ReplyError))
        raise next(errors, CliError(f"{self._link.address} answered with something other than text"))

    async def _read_cluster(self, reading: Reading) -> None:
        if "shoal_version" in reading.fields:
            reading.events = await self._read_events()
        if reading.node.is_primary:
            jobs = await self._ask(Dialect.VALKEY.value)
            jobs = await self._ask(Dialect.REDIS.value) if jobs is None else jobs
            reading.migrations = [parse_migration(as_list(job)) for job in as_list(jobs)]

    async def _read_events(self) -> list[NodeEvent] | None:
        sent = time.time()
        clock, reply = await self._ask_many(("TIME",), ("CLUSTER", "EVENTS", self._cursor))
        if reply is None:
            return None
        # An election takes less time than a slow reply. A plausible clock orders its events more exactly.
        for event in parse_events(reply, min(max(_parse_time(clock), sent), time.time())):
            self._events.pop(event.id, None)
            self._events[event.id], self._cursor = event, event.cursor
        self._events = dict(list(self._events.items())[-CAPACITY:])
        return list(self._events.values())

    async def _read_traffic(self, reading: Reading) -> None:
        reading.spikes = parse_spikes(await self._ask(("LATENCY", "LATEST")))
        owned = reading.node.line.slot_bits
        if owned or (reading.node.is_primary and not reading.is_cluster):
            reading.hot_keys = self._key_meter.measure(await self._ask(("HOTKEYS", "GET")), reading.fields)
        if owned:
            suspects = [key_slot(key.name) for key in (reading.hot_keys or [])[:_SUSPECTED_KEYS]]
            reading.slot_rates = await self._slot_meter.measure(owned, suspects)
        reading.slow_commands = await self._slow_log.read(self._titles)

    async def _ask(self, command: Command) -> Reply:
        (reply,) = await self._ask_many(command)
        return reply

    async def _ask_many(self, *commands: Command) -> list[Reply]:
        """An error yields None."""
        return [
            None if isinstance(reply, ReplyError) else reply for reply in await self._send(list(commands))
        ]

    async def _send(self, commands: list[Command]) -> list[Reply]:
        """A refused command is rarely retried, to spare error counters and the ACL log. Its error stays."""
        now = trio.current_time()
        replies: dict[Command, Reply] = {}
        for command in commands:
            refused_at, error = self._refusals.get(_title(command), (-inf, None))
            if now - refused_at < RETRY_REFUSED_SECONDS:
                replies[command] = error
        due = [command for command in commands if command not in replies]
        for command, reply in zip(due, await self._link.call_many(due, timeout=TIMEOUT), strict=True):
            replies[command], title = reply, _title(command)
            self._own.calls[title.lower().replace(" ", "|")] += 1
            self._titles.add(title)
            self._refusals.pop(title, None)
            if isinstance(reply, ReplyError):
                self._own.errors[reply.code] += 1
                if reply.code in ("ERR", "NOPERM"):
                    self._refusals[title] = now, reply
        return [replies[command] for command in commands]


def _title(command: Command) -> str:
    return " ".join(map(str, command[:2]))


def _parse_fields(replies: list[Reply]) -> dict[str, str]:
    """Merge texts like that of INFO, and replies to CONFIG GET."""
    fields: dict[str, str] = {}
    for reply in replies:
        fields |= parse_info(text_of(reply)) if isinstance(reply, bytes) else {}
        fields |= {as_text(name): as_text(value) for name, value in as_map(reply).items()}
    return fields


def _parse_time(reply: Reply) -> float:
    return sum(as_number(part) * unit for part, unit in zip(as_list(reply), (1, 1e-6), strict=False))
