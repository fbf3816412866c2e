"""Keeps an `Overview` up to date."""

from __future__ import annotations

import time
from collections import deque
from heapq import nlargest
from itertools import count

from shoal.cli.console.output import escape
from shoal.cli.diagnosis.rules import diagnose, lasting
from shoal.cli.diagnosis.slots import open_routes
from shoal.cli.live.overview import SLOTS_PER_CELL, Hot, Move, NodeRow, Overview, Problem
from shoal.cli.observe.fields import as_text
from shoal.cli.observe.observer import INTERVAL_SECONDS, Observer
from shoal.cli.observe.reading import Reading
from shoal.cli.observe.survey import Member, Survey
from shoal.cli.observe.wording import describe_event, duration, listing, size, slot_list, slot_names
from shoal.cluster.slot_sets import ranges_of
from shoal.cluster.slots import SLOT_COUNT, key_slot

EVENTS_SHOWN = 100
HOT_SHOWN = 6
HISTORY_ROUNDS = 60


class Monitor:
    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._colors: dict[str, int] = {}
        self._ops: deque[float] = deque(maxlen=HISTORY_ROUNDS)
        self._findings = diagnose(observer.survey)
        self.overview = self._summarize(observer.survey)

    async def update(self, patience: float = INTERVAL_SECONDS) -> None:
        await self._observer.next_round(patience)
        self.overview = self._summarize(self._observer.survey)

    def _summarize(self, survey: Survey) -> Overview:
        earlier, self._findings = self._findings, diagnose(survey)
        problems = [
            Problem(each.summary, [*each.evidence], each.advice) for each in lasting(earlier, self._findings)
        ]
        self._assign_colors(survey)
        nodes = [_node_row(survey, member, self._colors.get(member.id)) for member in survey.members.values()]
        nodes.sort(key=lambda node: (node.colour is None, node.colour, node.role))
        # Replicas would count every write again.
        self._ops.append(sum(node.ops or 0 for node in nodes if node.role == "primary"))
        owners = {member: reading for member, reading in survey.live.items() if member.slots}
        rates = {slot: rate for each in owners.values() for slot, rate in (each.slot_rates or {}).items()}
        state, tone = _cluster_state(survey, has_problems=bool(problems))
        return Overview(
            time=time.time(),
            state=state,
            tone=tone,
            totals={
                "Commands/s": f"{self._ops[-1]:,.0f}",
                "Keys": f"{sum(reading.node.keys for reading in owners.values()):,}",
                "Memory": size(sum(node.memory or 0 for node in nodes)),
                "Nodes up": f"{len(survey.live)} of {len(nodes)}",
            },
            ops_history=list(self._ops),
            nodes=nodes,
            moves=_moves(survey),
            problems=problems,
            heat=_heat(rates),
            hot_slots=_hot_slots(survey, rates),
            hot_keys=_hot_keys(owners),
            slots_note=_note(
                [member for member, reading in owners.items() if reading.slot_rates is None],
                "This needs cluster-slot-stats-enabled, on Shoal, Valkey 8 or Redis 8.2.",
            ),
            keys_note=_note(
                [member for member, reading in owners.items() if reading.hot_keys is None],
                "This needs HOTKEYS. On Redis 8.6, run HOTKEYS START.",
            ),
            events=[
                describe_event(each, survey) for each in self._observer.timeline.events[::-1][:EVENTS_SHOWN]
            ],
        )

    def _assign_colors(self, survey: Survey) -> None:
        """A shard keeps its color through a failover, because the replica had it already."""
        by_shard: dict[str, int] = {}
        for owner in sorted(
            survey.owners, key=lambda each: (each.id not in self._colors, ranges_of(each.slots))
        ):
            taken, color = set(by_shard.values()), self._colors.get(owner.id, 0)
            by_shard[owner.id] = next(free for free in count(color) if free not in taken)
        self._colors = {
            key: by_shard[each.shard] for key, each in survey.members.items() if each.shard in by_shard
        }


def _cluster_state(survey: Survey, *, has_problems: bool) -> tuple[str, str]:
    if not survey.live:
        return "unreachable", "bad"
    if not any(reading.is_ok for reading in survey.live.values()):
        return "down", "bad"
    return ("degraded", "warning") if has_problems else ("healthy", "good")


def _node_state(survey: Survey, member: Member) -> tuple[str, str]:
    peers, reading = survey.peers_of(member).values(), member.reading
    if any(peer.has_flagged(member.id, ["fail"]) for peer in peers):
        return "failed", "bad"
    if reading is None:
        return "no answer", "bad"
    if not reading.is_ok:
        return "not serving", "bad"
    if any(peer.has_flagged(member.id) for peer in peers):
        return "suspected", "warning"
    if reading.is_link_down:
        return "syncing" if reading.number("master_sync_in_progress") else "link down", "warning"
    return "ok", "good"


def _node_row(survey: Survey, member: Member, color: int | None) -> NodeRow:
    role, slots = survey.role_of(member), member.slots
    state, tone = _node_state(survey, member)
    row = NodeRow(member.id, str(member), role, color, state, tone, ranges_of(slots), slots.bit_count())
    details = {
        "Id": member.id,
        "Slots": slot_list(slots),
        "Primary": survey.with_names(member.line.primary_id or ""),
        "Replicas": listing(survey.replicas_of(member)),
        "Config epoch": str(member.line.config_epoch),
        "Bus port": str(member.line.bus_port),
        "Error": str(member.failure or ""),
    }
    if reading := member.reading:
        row.keys, row.ops = reading.node.keys, reading.number("instantaneous_ops_per_sec")
        row.cpu_percent, row.memory = round(100 * reading.cpu_share, 1), reading.number("used_memory")
        row.clients = reading.number("connected_clients")
        primary = survey.members.get(member.line.primary_id or "")
        if primary is not None and primary.reading is not None:
            row.lag_bytes = max(
                primary.reading.number("master_repl_offset") - reading.number("slave_repl_offset"), 0
            )
        details |= _server_details(reading)
    row.details = {name: value for name, value in details.items() if value}
    return row


def _server_details(reading: Reading) -> dict[str, str]:
    versions = {name: reading.fields.get(f"{name.lower()}_version") for name in ("Shoal", "Valkey", "Redis")}
    hits, misses, limit = map(reading.number, ("keyspace_hits", "keyspace_misses", "maxmemory"))
    connected, blocked = map(reading.number, ("connected_clients", "blocked_clients"))
    received, sent = (size(1024 * reading.number(f"instantaneous_{way}_kbps")) for way in ("input", "output"))
    return {
        "Server": next((f"{name} {version}" for name, version in versions.items() if version), ""),
        "Uptime": duration(reading.number("uptime_in_seconds")),
        "Keys": f"{reading.node.keys:,}",
        "Memory": size(reading.number("used_memory")) + (f" of {size(limit)}" if limit else ", no limit"),
        "Clients": f"{connected:,.0f} connected, {blocked:,.0f} blocked",
        "Network": f"{received}/s in, {sent}/s out",
        "Hit rate": f"{hits / (hits + misses):.1%}" if hits + misses else "",
    }


def _moves(survey: Survey) -> list[Move]:
    routes = [(*ends, slots, "key by key") for ends, slots in open_routes(survey).items()]
    for job in survey.migrations:
        progress = f", {job.copied_keys:,} keys copied" if job.copied_keys else ""
        routes.append((job.source, job.target, job.slots, job.state + progress))
    return [
        Move(
            ranges_of(slots),
            target,
            survey.with_names(f"Moving {slot_names(slots)} from {source} to {target} ({state})"),
        )
        for source, target, slots, state in routes
    ]


def _heat(rates: dict[int, float]) -> list[int]:
    cells = [0.0] * (SLOT_COUNT // SLOTS_PER_CELL)
    for slot, rate in rates.items():
        cells[slot // SLOTS_PER_CELL] += rate
    return list(map(round, cells))


def _hot_slots(survey: Survey, rates: dict[int, float]) -> list[Hot]:
    total = sum(rates.values())
    return [
        Hot(str(slot), slot, str(survey.owner_of(slot) or ""), rates[slot], f"{rates[slot] / total:.1%}")
        for slot in nlargest(HOT_SHOWN, rates, key=rates.__getitem__)
    ]


def _hot_keys(owners: dict[Member, Reading]) -> list[Hot]:
    keys = [
        Hot(
            escape(as_text(key.name)),
            key_slot(key.name),
            str(member),
            key.rate,
            f"{key.rate:,.0f} {key.unit}",
        )
        for member, reading in owners.items()
        for key in (reading.hot_keys or ())[:HOT_SHOWN]
    ]
    return nlargest(HOT_SHOWN, keys, key=lambda key: key.value)


def _note(lacking: list[Member], remedy: str) -> str:
    source = lacking[0] if len(lacking) == 1 else f"{len(lacking)} primaries"
    return f"No data from {source}. {remedy}" if lacking else ""
