"""HOTKEYS, which Redis 8.6 and Valkey 9.2 define differently.

Only Redis has START. So GET replies as Redis does from START until RESET, and otherwise as Valkey does.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from shoal.cluster.slot_sets import ranges_of
from shoal.cluster.slots import SLOT_COUNT, slot_ranges
from shoal.node.commands.counts import parse_slot
from shoal.node.commands.help import help_command
from shoal.node.commands.registry import command, container
from shoal.node.commands.spec import Arg, Flag, RunsOn, block, token
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.monitoring.hot_keys import KeyCosts, KeyProfile, ProfileOptions
from shoal.node.server.server_session import ServerSession

_ADMIN = Flag.ADMIN | Flag.NOSCRIPT
_ONE_NODE = "request_policy:special"
_COUNT = Arg("count", "integer")

container("HOTKEYS", group="server", since="8.6.0", summary="Groups the subcommands that find hot keys.")
help_command("HOTKEYS", since="8.6.1")


@command(
    "HOTKEYS|START",
    arity=-2,
    flags=_ADMIN,
    group="server",
    since="8.6.0",
    complexity="O(1)",
    summary="Starts a profile of the processor time and network traffic of each key.",
    arguments=(
        block("metrics", _COUNT, token("CPU", optional=True), token("NET", optional=True), token="METRICS"),
        Arg("k", "integer", token="COUNT", optional=True),
        Arg("seconds", "integer", token="DURATION", optional=True),
        Arg("ratio", "integer", token="SAMPLE", optional=True),
        block("slots", _COUNT, Arg("slot", "integer", multiple=True), token="SLOTS", optional=True),
    ),
    tips=(_ONE_NODE,),
    runs_on=RunsOn.ONLY_SHARD,
)
def hotkeys_start(session: ServerSession, *args: bytes) -> Reply:
    if session.server.traffic.is_profiling:
        raise CommandError("ERR hotkey tracking session already in progress")
    if len(args) < 2 or args[0].upper() != b"METRICS":
        raise CommandError("ERR METRICS parameter is required")
    rest = iter(args[2:])
    options = _parse_metrics(args[1], rest)
    for option in rest:
        match option.upper(), next(rest, None):
            case b"COUNT", bytes(text):
                options.count = _positive(text, 64, "COUNT must be between 1 and 64")
            case b"DURATION", bytes(text):
                options.seconds = _positive(text, 1_000_000, "DURATION must be between 1 and 1000000")
            case b"SAMPLE", bytes(text):
                options.ratio = _positive(text, (1 << 31) - 1, "SAMPLE ratio must be positive")
            case b"SLOTS", bytes(text):
                if options.slots:
                    raise CommandError("ERR SLOTS parameter already specified")
                options.slots = _parse_slots(session, text, rest)
            case _:
                raise CommandError("ERR syntax error")
    session.server.traffic.start_profile(options)
    return OK


def _positive(text: bytes, maximum: int, error: str) -> int:
    """Parse a number from 1 to `maximum`, or raise `error`."""
    number = parse_integer(text)
    if number is None or not 1 <= number <= maximum:
        raise CommandError(f"ERR {error}")
    return number


def _parse_metrics(count_text: bytes, rest: Iterator[bytes]) -> ProfileOptions:
    """Parse the count of METRICS, and take that many names from `rest`."""
    count = _positive(count_text, 2, "METRICS count must be > 0 and <= 2")
    names = [name.upper() for name in islice(rest, count)]
    if len(names) < count:
        raise CommandError("ERR METRICS count does not match number of metric types provided")
    if b"CPU" not in names and b"NET" not in names:
        raise CommandError("ERR METRICS no valid metrics passed. Supported: CPU|NET")
    if len(set(names)) < count:
        raise CommandError(b"ERR METRICS %b defined more than once!" % names[0])
    return ProfileOptions(by_cpu=b"CPU" in names, by_net=b"NET" in names)


def _parse_slots(session: ServerSession, count_text: bytes, rest: Iterator[bytes]) -> frozenset[int]:
    """Parse the count of SLOTS, and take that many slots from `rest`. They must belong to this shard."""
    if not session.is_clustered:
        raise CommandError("ERR SLOTS parameter cannot be used in non-cluster mode")
    count = _positive(count_text, SLOT_COUNT, f"SLOTS count must be between 1 and {SLOT_COUNT}")
    texts = list(islice(rest, count))
    if len(texts) < count:
        raise CommandError("ERR not enough slot numbers provided")
    slots = frozenset(map(parse_slot, texts))
    ours = session.server.traffic.shard_slots
    for slot in slots:
        if not ours >> slot & 1:
            raise CommandError(f"ERR slot {slot} not handled by this node")
    if len(slots) < count:
        raise CommandError("ERR duplicate slot number")
    return slots


@command(
    "HOTKEYS|STOP",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="8.6.0",
    complexity="O(1)",
    summary="Stops the profile and keeps its results.",
    tips=(_ONE_NODE,),
    runs_on=RunsOn.ONLY_SHARD,
)
def hotkeys_stop(session: ServerSession) -> Reply:
    if not session.server.traffic.is_profiling:
        return None
    session.server.traffic.stop_profile()
    return OK


@command(
    "HOTKEYS|RESET",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="8.6.0",
    complexity="O(1)",
    summary="Discards the stopped profile and the access rates.",
    tips=(_ONE_NODE,),
    runs_on=RunsOn.ONLY_SHARD,
)
def hotkeys_reset(session: ServerSession) -> Reply:
    traffic = session.server.traffic
    if traffic.is_profiling:
        raise CommandError("ERR hotkey tracking session in progress, stop tracking first")
    traffic.reset_keys()
    return OK


@command(
    "HOTKEYS|GET",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="8.6.0",
    complexity="O(K) for K keys returned.",
    summary="Returns the profile if there is one, or else the keys with the most accesses per second.",
    tips=("nondeterministic_output", _ONE_NODE, "response_policy:special"),
    runs_on=RunsOn.ONLY_SHARD,
)
def hotkeys_get(session: ServerSession) -> Reply:
    traffic = session.server.traffic
    if traffic.profile is not None:
        traffic.profile.update_times()
        return [_describe(traffic.profile, traffic.shard_slots)]
    if not session.server.config.hotkeys_top_k:
        return None
    return [{b"key": key, b"db": database, b"qps": rate} for key, database, rate in traffic.rates.hottest]


def _describe(profile: KeyProfile, shard_slots: int) -> Reply:
    """Render a profile as Redis does. The totals for all commands are estimated from the samples."""
    options = profile.options
    time = profile.nanoseconds
    net = profile.net_bytes
    ratio = options.ratio
    has_slots = bool(options.slots)
    samples_slots = has_slots and ratio > 1
    ranges = slot_ranges(sorted(options.slots)) or ranges_of(shard_slots)
    fields: list[tuple[bytes, bool, Reply]] = [
        (b"tracking-active", True, int(profile.is_active)),
        (b"sample-ratio", True, ratio),
        (b"selected-slots", True, [[first] if first == last else [first, last] for first, last in ranges]),
        (b"sampled-commands-selected-slots-us", samples_slots, time.in_selected_slots // 1000),
        (b"all-commands-selected-slots-us", has_slots, ratio * time.in_selected_slots // 1000),
        (b"all-commands-all-slots-us", True, ratio * time.in_all_slots // 1000),
        (b"net-bytes-sampled-commands-selected-slots", samples_slots, net.in_selected_slots),
        (b"net-bytes-all-commands-selected-slots", has_slots, ratio * net.in_selected_slots),
        (b"net-bytes-all-commands-all-slots", True, ratio * net.in_all_slots),
        (b"collection-start-time-unix-ms", True, profile.started_unix_ms),
        (b"collection-duration-ms", True, profile.duration_ms),
        (b"total-cpu-time-user-ms", options.by_cpu, profile.user_ms),
        (b"total-cpu-time-sys-ms", options.by_cpu, profile.system_ms),
        (b"total-net-bytes", options.by_net, net.in_selected_slots),
        (b"by-cpu-time-us", options.by_cpu, _costliest(time, options.count, unit=1000)),
        (b"by-net-bytes", options.by_net, _costliest(net, options.count, unit=1)),
    ]
    return {name: value for name, is_shown, value in fields if is_shown}


def _costliest(costs: KeyCosts, count: int, unit: int) -> Reply:
    """The `count` costliest keys and their costs in `unit`, in one flat list.

    Costs below one unit are omitted.
    """
    flat: list[Reply] = []
    for key, cost in costs.by_key.most_common(count):
        if cost >= unit:
            flat += (key, cost // unit)
    return flat
