"""The commands that poll one node, for tools such as `shoal top` and `shoal why`."""

from __future__ import annotations

import time
from math import inf

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.observe.activity import Activity, difference, parse_counts
from shoal.cli.observe.events import NodeEvent, parse_events
from shoal.cli.observe.fields import as_list, as_map, as_number, as_text
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.requests import Requests
from shoal.cli.observe.slow_log import SlowLog, parse_spikes
from shoal.cli.observe.traffic import KeyMeter, SlotMeter
from shoal.cli.topology.discovery import CLUSTER_MODE, parse_info_reply, plain_port_error, refuse_loading_node
from shoal.cli.topology.endpoints import parse_endpoint_type
from shoal.cli.topology.info_fields import keys_by_database, other_databases
from shoal.cli.topology.migrations import Dialect, parse_migration
from shoal.cli.topology.move_progress import LIST_PLANS, parse_plans
from shoal.cli.topology.names import redirect_target
from shoal.cli.topology.standalone import StandaloneNode
from shoal.cli.topology.views import LiveNode, add_internal_names, parse_cluster_nodes
from shoal.cluster.slots import key_slot
from shoal.cluster.state.history import CAPACITY

SETTINGS_SECONDS = 10
_SECTIONS = (
    "clients memory persistence stats replication cpu commandstats errorstats keyspace reasons hotkeys"
)
_DIRECTIVES = (
    CLUSTER_MODE,
    "cluster-node-timeout",
    "cluster-replica-validity-factor",
    "repl-ping-replica-period",
    "hotkeys-*",
)
_SUSPECTED_KEYS = 3
_MAX_CHANNELS = 10_000
"""A node goes through all its channels to list the plans. With more, that would delay its clients."""


class Reader:
    """Reads a node's state over one connection. The next connection may reach another process."""

    def __init__(self, link: Client, with_traffic: bool, *, is_seed: bool = False) -> None:
        self._is_seed = is_seed
        self._address = link.address
        self._with_traffic = with_traffic
        self._requests = Requests(link)
        self._ask = self._requests.ask
        self._slots = SlotMeter(self._ask)
        self._keys = KeyMeter()
        self._slow_log = SlowLog(self._ask)
        self._settings: dict[str, str] = {}
        self._settings_read_at = -inf
        self._started: float | None = None
        self._events: dict[int, NodeEvent] = {}
        self._cursor = 0
        self._last: NodeReport | None = None

    async def read(self) -> NodeReport:
        """Poll the node once, and compute its rates since the previous poll."""
        if trio.current_time() - self._settings_read_at >= SETTINGS_SECONDS:
            await self._read_settings()
        own = self._requests.take_counts()  # INFO comes next, so its counters include exactly these
        report = await self._read_state()
        last = self._last
        self._last = report
        if last is not None:
            counts = difference(last.counts, report.counts, own) if last.counts.calls else None
            seconds = report.time - last.time
            activity = Activity(seconds, counts) if counts is not None and seconds > 0 else None
            report.continue_from(last, activity)
        if report.is_cluster:
            await self._read_cluster(report)
            if self._is_seed and last is None:
                report.endpoint_type = parse_endpoint_type(await self._ask(("CLUSTER", "SLOTS")))
            if len(report.node.view) == 1 and not report.node.entry.ranges:
                report.redirects_to = redirect_target(report.node, await self._ask(("CLUSTER", "SLOTS")))
        if self._with_traffic:
            await self._read_traffic(report)
        report.polling_commands = self._requests.command_names
        report.forbidden = self._requests.forbidden
        return report

    async def _read_settings(self) -> None:
        """Read what rarely changes."""
        self._settings_read_at = trio.current_time()
        directives = (("CONFIG", "GET", name) for name in _DIRECTIVES)
        fields = _parse_fields(
            await self._requests.send(("INFO", "server"), ("INFO", "cluster"), *directives)
        )
        if (fields.get("cluster_enabled"), fields.get(CLUSTER_MODE)) == ("0", "yes"):
            raise plain_port_error(self._address)
        self._settings |= fields
        if self._started is None and "uptime_in_seconds" in fields:
            self._started = time.time() - as_number(fields["uptime_in_seconds"])

    async def _read_state(self) -> NodeReport:
        """Read INFO, the clock and, in a cluster, the node's view, in one pipeline."""
        is_cluster = self._settings.get("cluster_enabled") != "0"
        commands: list[Command] = [("INFO", *_SECTIONS.split()), ("TIME",)]
        if is_cluster:
            commands += [("CLUSTER", "NODES"), ("CLUSTER", "INFO")]
        if is_cluster and self._with_traffic:
            commands.append(("DBSIZE",))  # unlike INFO, it leaves out the copies of a migration
        if self._with_traffic:
            commands.append(("LATENCY", "HISTOGRAM"))
        started = time.time()
        info, clock, *others = await self._requests.send(*commands)
        round_trip = time.time() - started
        if isinstance(info, ReplyError) and info.code == "ERR":  # before Redis 7, INFO takes one section
            (info,) = await self._requests.send(("INFO", "all"))
        needed = others[0] if is_cluster else info
        if not isinstance(needed, bytes):
            # A standalone server that refuses INFO was taken for a cluster node, so that error comes first.
            errors = (each for each in (info, needed) if isinstance(each, ReplyError))
            raise next(errors, CliError(f"{self._address} answered with something other than text"))
        fields = self._settings | _parse_fields([info])
        if is_cluster:
            refuse_loading_node(fields)
            keys = sum(keys_by_database(fields).values())
            state = _parse_fields([others[1]])
            view = tuple(add_internal_names(parse_cluster_nodes(text_of(needed)), state))
            myself = next(entry for entry in view if entry.is_myself)
            node = LiveNode(myself, self._address, keys, view, state, other_databases(fields))
        else:
            node = StandaloneNode(self._address, fields).as_live_node()
        fields |= node.cluster_info
        report = NodeReport(node, fields, started + round_trip / 2, round_trip, _parse_time(clock) or None)
        report.counts = parse_counts(fields, others[-1] if self._with_traffic else None)
        report.started = self._started
        if is_cluster and self._with_traffic and isinstance(visible := others[2], int):
            report.hidden_keys = max(keys_by_database(fields).get(0, 0) - visible, 0)
        return report

    async def _read_cluster(self, report: NodeReport) -> None:
        """Add a Shoal node's cluster events, and a primary's atomic slot migrations, to the report.

        Migrations are listed with Valkey's command or, if the node refuses that, with Redis's.
        """
        if "shoal_version" in report.fields:
            report.events = await self._read_events()
        if report.node.is_primary:
            jobs = await self._ask(Dialect.VALKEY.value)
            if jobs is None:
                jobs = await self._ask(Dialect.REDIS.value)
            report.migrations = [parse_migration(as_list(job)) for job in as_list(jobs)]

    async def _read_events(self) -> list[NodeEvent] | None:
        """Fetch new CLUSTER EVENTS, and return all that are remembered, or None if the node refuses."""
        sent = time.time()
        clock, reply = await self._requests.send(("TIME",), ("CLUSTER", "EVENTS", self._cursor))
        if isinstance(reply, ReplyError):
            return None
        # An election takes less time than a slow reply. A plausible clock orders its events more exactly.
        for event in parse_events(reply, min(max(_parse_time(clock), sent), time.time())):
            self._events.pop(event.id, None)
            self._events[event.id] = event
            self._cursor = event.cursor
        self._events = dict(list(self._events.items())[-CAPACITY:])
        return list(self._events.values())

    async def _read_traffic(self, report: NodeReport) -> None:
        """Add the latency spikes, hot keys, slot rates, plans and slow commands that the live views show."""
        report.spikes = parse_spikes(await self._ask(("LATENCY", "LATEST")))
        owned = report.node.entry.slot_bits
        if owned:
            report.hot_keys = self._keys.measure(await self._ask(("HOTKEYS", "GET")), report.fields)
        if owned and report.is_cluster:
            suspects = [key_slot(key.name) for key in (report.hot_keys or [])[:_SUSPECTED_KEYS]]
            report.slot_rates = await self._slots.measure(owned, suspects)
        if report.is_cluster and 0 < report.number("pubsub_channels") <= _MAX_CHANNELS:
            report.plans = parse_plans(await self._ask(LIST_PLANS))
        report.slow_commands = await self._slow_log.read(self._requests.titles)


def _parse_fields(replies: list[Reply]) -> dict[str, str]:
    """Merge texts like that of INFO, and replies to CONFIG GET."""
    fields: dict[str, str] = {}
    for reply in replies:
        fields |= parse_info_reply(reply)
        fields |= {as_text(name): as_text(value) for name, value in as_map(reply).items()}
    return fields


def _parse_time(reply: Reply) -> float:
    return sum(as_number(part) * unit for part, unit in zip(as_list(reply), (1, 1e-6), strict=False))
