"""Reads the server at one address, again and again."""

from __future__ import annotations

import time

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Command, Credentials, connect
from shoal.cli.network.replies import Reply
from shoal.cli.observe.events import NodeEvent, parse_events
from shoal.cli.observe.fields import as_list, as_map, as_number, as_text
from shoal.cli.observe.reading import Reading
from shoal.cli.observe.traffic import SlotMeter, parse_hot_keys, smooth
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.migrations import Dialect, parse_migration
from shoal.cluster.slots import key_slot
from shoal.cluster.state.history import CAPACITY

TIMEOUT = 5.0
RETRY_REFUSED_SECONDS = 30
_DIRECTIVES = ("cluster-node-timeout", "cluster-replica-validity-factor", "repl-ping-replica-period")
_SUSPECTED_KEYS = 3


class Probe:
    """`result` is the last reading, or why there is none."""

    def __init__(self, address: Address, credentials: Credentials, *, with_traffic: bool) -> None:
        self.result: Reading | CliError | None = None
        self.scope = trio.CancelScope()
        self._address, self._credentials, self._with_traffic = address, credentials, with_traffic
        self._requested, self._done = trio.Event(), trio.Event()

    def request(self) -> trio.Event:
        """Start a reading, unless one is in progress. The event is set when it ends."""
        self._requested.set()
        return self._done

    async def run(self) -> None:
        with self.scope:
            while True:
                await self._requested.wait()
                try:
                    await self._read_while_connected()
                except CliError as failure:
                    self._finish(failure)

    async def _read_while_connected(self) -> None:
        link = await connect(self._address, self._credentials, timeout=TIMEOUT)
        reader = _Reader(link, self._with_traffic)
        try:
            while True:
                self._finish(await reader.read())
                await self._requested.wait()
        finally:
            await trio.aclose_forcefully(link.raw_stream())

    def _finish(self, result: Reading | CliError) -> None:
        self.result = result
        self._done.set()
        self._requested, self._done = trio.Event(), trio.Event()


class _Reader:
    """The state that is valid for one connection. The next one may reach another process."""

    def __init__(self, link: Client, with_traffic: bool) -> None:
        self._link = link
        self._meter = SlotMeter(self._ask) if with_traffic else None
        self._refused_until: dict[Command, float] = {}
        self._events: dict[int, NodeEvent] = {}
        self._cursor = 0
        self._last: Reading | None = None

    async def read(self) -> Reading:
        reading, last = await self._read_state(), self._last
        if last is not None and reading.time > last.time:
            reading.cpu_share = max(reading.cpu_seconds - last.cpu_seconds, 0) / (reading.time - last.time)
            reading.new_refused_logins = reading.refused_logins - last.refused_logins
        self._last = reading
        if "shoal_version" in reading.fields:
            reading.events = await self._read_events()
        if reading.node.is_primary:
            jobs = await self._ask(Dialect.VALKEY.value)
            jobs = await self._ask(Dialect.REDIS.value) if jobs is None else jobs
            reading.migrations = [parse_migration(as_list(job)) for job in as_list(jobs)]
        if self._meter is not None and reading.node.line.ranges:
            reading.hot_keys = parse_hot_keys(await self._ask(("HOTKEYS", "GET")))
            if reading.hot_keys is not None and last is not None and last.hot_keys is not None:
                reading.hot_keys = smooth(last.hot_keys, reading.hot_keys)
            suspects = [key_slot(key.name) for key in (reading.hot_keys or [])[:_SUSPECTED_KEYS]]
            reading.slot_rates = await self._meter.measure(reading.node.line.slot_bits, suspects)
        return reading

    async def _read_state(self) -> Reading:
        started = time.time()
        try:
            with trio.fail_after(TIMEOUT):
                node = await read_node(self._link)
        except trio.TooSlowError:
            address = self._link.address
            raise ConnectionLostError(f"{address} did not answer within {TIMEOUT:g} seconds") from None
        clock, *replies = await self._ask_many(
            ("TIME",), ("INFO",), ("CLUSTER", "INFO"), *(("CONFIG", "GET", name) for name in _DIRECTIVES)
        )
        round_trip = time.time() - started
        fields: dict[str, str] = {}
        for reply in replies:
            fields |= parse_info(text_of(reply)) if isinstance(reply, bytes) else {}
            fields |= {as_text(name): as_text(value) for name, value in as_map(reply).items()}
        return Reading(node, fields, started + round_trip / 2, round_trip, _parse_time(clock) or None)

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

    async def _ask(self, command: Command) -> Reply:
        (reply,) = await self._ask_many(command)
        return reply

    async def _ask_many(self, *commands: Command) -> list[Reply]:
        """A refused command yields None. It is rarely retried, to spare error counters and the ACL log."""
        now = trio.current_time()
        due = [command for command in commands if now >= self._refused_until.get(command[:2], now)]
        replies: dict[Command, Reply] = {}
        for command, reply in zip(due, await self._link.call_many(due, timeout=TIMEOUT), strict=True):
            if not isinstance(reply, ReplyError):
                replies[command] = reply
            elif reply.code in ("ERR", "NOPERM"):
                self._refused_until[command[:2]] = now + RETRY_REFUSED_SECONDS
        return [replies.get(command) for command in commands]


def _parse_time(reply: Reply) -> float:
    return sum(as_number(part) * unit for part, unit in zip(as_list(reply), (1, 1e-6), strict=False))
