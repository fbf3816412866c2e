"""Parsing and formatting of nodes.conf, which holds a node's cluster state across restarts.

One line per node, then a `vars` line with the epochs and the variables of state/variables.py:

    <id> <ip:port@bus_port[,hostname[,key=value...]]> <flags> <primary|-> <ping_sent> <pong_received>
    <config_epoch> <connected|disconnected> [<slot>|<first>-<last>|[<slot>->-<id>]|[<slot>-<-<id>]]...

Servers write the `vars` line last and end it with a newline. Editors and scripts may not, so a file with
another ending may be complete or truncated. A node that lost part of its state could vote twice in an epoch
or mistake itself for the majority. Such a file is therefore either refused or loaded with a warning. Any
malformed line is an error that gives its line number.

Source: the format Redis 7.0-8.x and Valkey 7.2-9.x write; `key=value` fields appeared with Redis 7.2.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import lru_cache
from typing import TypeVar

from shoal.cluster.bus.messages import NodeFlag
from shoal.cluster.nodes_conf.config_checks import (
    NodeLine,
    NodesConfError,
    Warn,
    check_nodes,
    missing_nodes,
    resolve_duplicate_slots,
)
from shoal.cluster.slot_sets import ALL_SLOTS, CACHED_SETS, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_state import Handoff, format_handoffs, parse_handoffs
from shoal.cluster.state.markers import Persistence, SavedPosition, parse_position
from shoal.cluster.state.names import MAX_ADDRESS_LENGTH, bus_address, is_address, safe_human_name
from shoal.cluster.state.saved import SavedConfig, SavedNode

__all__ = [
    "NodesConfError",
    "flag_names",
    "format_config",
    "format_node",
    "format_open_slots",
    "format_slots",
    "parse_config",
]

T = TypeVar("T")

MAX_EPOCH = (1 << 63) - 1
_EPOCHS = ("currentEpoch", "lastVoteEpoch")
_POSITIONS = {Persistence.AOF: "durableAof", Persistence.SHUTDOWN: "durableShutdown"}
"""In durable mode, one of these may end the vars line: how far the data must reach to lack no write."""

_HANDOFFS = "shoal-handoffs/"
"""During an atomic slot migration, its handoffs take the place of this node's own name, after this prefix.

They must change atomically with the slots, and Redis refuses a new field in a node's line.
Every server replaces its own name with the configured one at startup.
"""
_TO_NAME = str.maketrans(":,", "_/")
_FROM_NAME = str.maketrans("_/", ":,")

FLAG_NAMES = {
    "myself": NodeFlag.MYSELF,
    "master": NodeFlag.PRIMARY,
    "slave": NodeFlag.REPLICA,
    "fail?": NodeFlag.PFAIL,
    "fail": NodeFlag.FAIL,
    "handshake": NodeFlag.HANDSHAKE,
    "noaddr": NodeFlag.NOADDR,
    "nofailover": NodeFlag.NOFAILOVER,
    "noflags": NodeFlag.NONE,
}

_is_id = re.compile(r"[a-z0-9]{40}").fullmatch
_is_number = re.compile(r"[0-9]{1,19}").fullmatch
_is_hostname = re.compile(r"[A-Za-z0-9._-]{0,255}").fullmatch
_match_address = re.compile(r"(?P<ip>.*):(?P<port>[0-9]{1,5})(?:@(?P<bus_port>[0-9]{1,5}))?").fullmatch
_replace_own_address = re.compile(
    r"""(?mx)
    (?<= ^ [a-z0-9]{40} [ ] )                         # after the node id
    (?: (?! \d[ ](?:dis)?connected | \n[a-z0-9]{40} ) [\s\S] )*  # anything but another node's line
    (?= :\d+@\d+ (?:,\S*)? [ ] myself, )
    """
).sub
_replace_human_names = re.compile(
    r"(?<=,nodename=)[^,\n]*?(?=,| (?:myself|master|slave)\S* \S+ \d+ \d+ )"
).sub
_match_slots = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?").fullmatch
_match_open_slot = re.compile(r"\[([0-9]{1,5})-([<>])-([a-z0-9]{40})\]").fullmatch


def parse_config(data: bytes, *, tls_cluster: bool = False, warn: Warn = lambda _: None) -> SavedConfig:
    """Parse nodes.conf. Raises NodesConfError if it is truncated, malformed or inconsistent.

    `tls_cluster` gives the kind of port in a file without `tcp-port` or `tls-port` fields (Redis 7.0). `warn`
    is called for every repair or assumption. An empty file is an error too; the caller decides whether to
    treat it as missing.
    """
    text = _with_safe_names(data.decode("utf-8", "replace"))
    lines, epochs = _parse_lines(text, tls_cluster, warn)
    if epochs is None:
        if not lines:
            raise NodesConfError(0, "the file has only empty lines and comments")
        epochs = _assume_epochs(lines, warn)
    mine = check_nodes(lines)
    resolve_duplicate_slots(lines, warn)
    values = {key: _variable(text, row.name, row.parse) for key, row in SavedConfig.table().items()}
    return SavedConfig(
        (*(line.node for line in lines), *missing_nodes(lines, warn)),
        *epochs,
        migrating=mine.migrating,
        importing=mine.importing,
        handoffs=_handoffs(data),
        saved_position=_saved_position(text),
        **{key: value for key, value in values.items() if value is not None},
    )


def format_config(saved: SavedConfig, *, tls_cluster: bool = False) -> bytes:
    """Format nodes.conf, leaving out unset fields.

    Redis 7.2+ and Valkey understand all fields. Redis 7.0 also starts from the file. It reads the `key=value`
    fields as part of the hostname, until the first packet from that node corrects it.
    """
    lines = []
    by_id = {node.id: node for node in saved.nodes}
    for node in saved.nodes:
        if saved.handoffs and NodeFlag.MYSELF in node.flags:
            node = replace(node, human_name=_HANDOFFS + format_handoffs(saved.handoffs).translate(_TO_NAME))
        words = [format_node(_portable(node, by_id), tls_cluster=tls_cluster)]
        if NodeFlag.MYSELF in node.flags:
            words += format_open_slots(saved)
        lines.append(" ".join(words))
    variables = f"vars currentEpoch {saved.current_epoch} lastVoteEpoch {saved.last_vote_epoch}"
    defaults = SavedConfig(())
    for key, row in SavedConfig.table().items():
        if getattr(saved, row.written_with or key) != getattr(defaults, row.written_with or key):
            variables += f" {row.name} {row.format(getattr(saved, key))}"
    if saved.saved_position is not None:
        persistence, (term, sequence) = saved.saved_position
        variables += f" {_POSITIONS[persistence]} {term}/{sequence}"
    lines.append(variables + "\n")
    return "\n".join(lines).encode("ascii")


def _portable(node: SavedNode, by_id: dict[str, SavedNode]) -> SavedNode:
    """Adjust a node so that Redis and Valkey can start from the file.

    Valkey 8.1 aborts unless a replica has its primary's shard id. While roles change, the ids may differ, and
    replicas may form a chain or a cycle.
    """
    head = node
    seen = set()
    while head.primary in by_id and head.id not in seen:
        seen.add(head.id)
        head = by_id[head.primary]
    if head.shard_id != node.shard_id:
        node = replace(node, shard_id=head.shard_id)
    if len(node.ip) > MAX_ADDRESS_LENGTH:
        node = replace(node, ip="")
    return node


def format_node(node: SavedNode, *, tls_cluster: bool = False) -> str:
    """One node's line without open slots. `reports.node_line` has the same format for CLUSTER NODES."""
    port = node.tls_port if tls_cluster else node.tcp_port
    address = f"{node.ip}:{port}@{node.bus_port}"
    fields = [f"{key}={value}" for key, value in _auxiliary_fields(node, tls_cluster)]
    if node.hostname or fields:
        address = ",".join([address, node.hostname, *fields])
    words = [
        node.id,
        address,
        flag_names(node.flags),
        node.primary or "-",
        str(node.ping_sent_ms),
        str(node.pong_received_ms),
        str(node.config_epoch),
        "connected" if node.connected else "disconnected",
    ]
    if node.slots:
        words.append(format_slots(node.slots))
    return " ".join(words)


@lru_cache(CACHED_SETS)
def format_slots(ranges: tuple[tuple[int, int], ...]) -> str:
    return " ".join([str(first) if first == last else f"{first}-{last}" for first, last in ranges])


def format_open_slots(saved: SavedConfig) -> list[str]:
    """Format open slots in ascending order: `[5->-id]` is migrating, `[5-<-id]` is importing."""
    opened = [(slot, ">", peer) for slot, peer in saved.migrating]
    opened += [(slot, "<", peer) for slot, peer in saved.importing]
    return [f"[{slot}-{arrow}-{peer}]" for slot, arrow, peer in sorted(opened)]


@lru_cache(CACHED_SETS)
def flag_names(flags: NodeFlag) -> str:
    """Format flags for nodes.conf and CLUSTER NODES, leaving out internal ones."""
    return ",".join([name for name, flag in FLAG_NAMES.items() if flag & flags]) or "noflags"


def _auxiliary_fields(node: SavedNode, tls_cluster: bool) -> Iterator[tuple[str, str]]:
    if tls_cluster and node.tcp_port:
        yield "tcp-port", str(node.tcp_port)
    elif not tls_cluster and node.tls_port:
        yield "tls-port", str(node.tls_port)
    if node.human_name:
        yield "nodename", node.human_name
    if node.shard_id:
        yield "shard-id", node.shard_id


def _with_safe_names(text: str) -> str:
    """Sanitize the two fields in which servers may write arbitrary text, including spaces and commas.

    This loses nothing: our own address comes from the configuration, and names come with every PING.
    """
    text = _replace_own_address(lambda match: bus_address(match[0].strip()), text)
    return _replace_human_names(lambda match: safe_human_name(match[0]), text)


def _parse_lines(text: str, tls_cluster: bool, warn: Warn) -> tuple[list[NodeLine], tuple[int, int] | None]:
    """Return the node lines and, if there is a vars line, the current epoch and the last vote epoch."""
    rows = text.split("\n")
    lines = []
    epochs = None
    for number, row in enumerate(rows, 1):
        if not row.strip() or row.lstrip().startswith("#"):  # templates add comments
            continue
        may_be_truncated = number == len(rows)
        try:
            if row.split()[0] != "vars":
                lines.append(_parse_node(number, row, tls_cluster))
            elif epochs is None:
                epochs = _parse_vars(row, may_be_truncated)
            else:
                raise ValueError("a second vars line")
        except ValueError as problem:
            cause = "; the file ends within this line and may be truncated" if may_be_truncated else ""
            raise NodesConfError(number, f"{problem}{cause}") from None
        if may_be_truncated:
            warn(f"line {number}: no newline at the end. If nobody edited the file, it is truncated.")
    return lines, epochs


def _parse_vars(line: str, may_be_truncated: bool) -> tuple[int, int]:
    """The two epochs. Like Redis, this skips variables of later versions."""
    words = line.split()[1:]
    names = words[::2]
    values = words[1::2]
    if len(names) != len(values) or any(names.count(name) != 1 for name in _EPOCHS):
        raise ValueError("the vars line does not name currentEpoch and lastVoteEpoch once each")
    current, last_vote = (_number(values[names.index(name)], name, MAX_EPOCH) for name in _EPOCHS)
    if "voters" in names and "votersBallot" not in names:
        raise ValueError("voters is not followed by votersBallot, so voters may be missing")
    if may_be_truncated and 0 < 10 * last_vote <= current:
        last_vote = current  # digits may be missing, and no vote was later than this
    return current, last_vote


def _variable(text: str, name: str, parse: Callable[[str], T]) -> T | None:
    if name not in text:  # most are unset, and the search below is slow to fail
        return None
    match = re.search(rf"(?m)^[ \t]*vars\s.*\s{name}[ \t]+(\S+)", text)
    if match is None:
        return None
    try:
        return parse(match[1])
    except ValueError as problem:
        raise NodesConfError(text.count("\n", 0, match.start()) + 1, f"{name}: {problem}") from None


def _saved_position(text: str) -> SavedPosition | None:
    """Parse the saved position of durable mode, if the file has one that can be trusted.

    In a file without its last newline, digits may be missing, and old data would reach the position.
    """
    for persistence, name in _POSITIONS.items():
        if text.endswith("\n") and (position := _variable(text, name, parse_position)) is not None:
            return SavedPosition(persistence, position)
    return None


def _handoffs(data: bytes) -> tuple[Handoff, ...]:
    """Parse the handoffs of atomic slot migrations, which are stored as this node's name."""
    text = data.decode("latin-1")
    match = re.search(rf",nodename={_HANDOFFS}([^,\s]*)\S*[ \t]+myself", text)
    if match is None:
        return ()
    try:
        return parse_handoffs(match[1].translate(_FROM_NAME))
    except ValueError as problem:
        raise NodesConfError(text.count("\n", 0, match.start()) + 1, str(problem)) from None


def _assume_epochs(lines: list[NodeLine], warn: Warn) -> tuple[int, int]:
    """The epochs for a file without a vars line. Raises NodesConfError if there is a sign of truncation."""
    epoch = max(line.node.config_epoch for line in lines)
    assigned = ranges_to_bits([bounds for line in lines for bounds in line.node.slots])
    is_from_server = any(line.node.shard_id for line in lines)
    if is_from_server or assigned not in (0, ALL_SLOTS):
        sign = "servers that write shard ids always add one" if is_from_server else "some slots have no owner"
        raise NodesConfError(
            lines[-1].number + 1,
            f"the file looks truncated: it has no vars line, and {sign}. If it is complete, add the line "
            f"'vars currentEpoch {epoch} lastVoteEpoch {epoch}'",
        )
    warn(
        f"no vars line; assuming epoch {epoch}. If a server wrote the file, it is truncated: "
        "run `shoal check` to see whether nodes are missing."
    )
    return epoch, epoch


def _parse_node(number: int, line: str, tls_cluster: bool) -> NodeLine:
    """Parse one node line. Raises ValueError if it is malformed."""
    words = line.split()
    if len(words) < 8:
        raise ValueError(f"{len(words)} fields where a node has at least 8")
    identity, address, flags, primary, ping_sent, pong_received, config_epoch, link, *slots = words
    if link not in ("connected", "disconnected"):
        raise ValueError(f"unknown link state {link!r}")
    node = SavedNode(
        id=_id(identity),
        flags=_flags(flags),
        primary=None if primary == "-" else _id(primary),
        ping_sent_ms=_number(ping_sent, "ping_sent", MAX_EPOCH),
        pong_received_ms=_number(pong_received, "pong_received", MAX_EPOCH),
        config_epoch=_number(config_epoch, "config epoch", MAX_EPOCH),
        connected=link == "connected",
        slots=tuple([_slot_range(word) for word in slots if word[0] != "["]),
    )
    opened = [_open_slot(word) for word in slots if word[0] == "["]
    if opened and not node.flags & NodeFlag.MYSELF:
        raise ValueError("open slots on a node that is not myself")
    return NodeLine(
        number,
        _with_address(node, address, tls_cluster),
        tuple([(slot, peer) for slot, arrow, peer in opened if arrow == ">"]),
        tuple([(slot, peer) for slot, arrow, peer in opened if arrow == "<"]),
    )


def _with_address(node: SavedNode, text: str, tls_cluster: bool) -> SavedNode:
    """Parse `ip:port@bus_port,hostname,key=value...`. `port` is the kind (TCP or TLS) that has no field."""
    address, *rest = text.split(",")
    match = _match_address(address)
    if match is None or not is_address(match["ip"]):
        raise ValueError(f"{address!r} is not an address of the form ip:port@bus_port")
    if len(match["ip"]) > MAX_ADDRESS_LENGTH:
        raise ValueError(f"{match['ip']!r} is longer than {MAX_ADDRESS_LENGTH} characters; use an IP address")
    port = _number(match["port"], "port", 65535)
    bus_port = _number(match["bus_port"], "bus port", 65535) if match["bus_port"] else port + 10000
    hostname = rest[0] if rest else ""
    if not _is_hostname(hostname):
        raise ValueError(f"{hostname!r} is not a hostname")
    fields = _fields(rest[1:])
    if "tcp-port" in fields or (tls_cluster and "tls-port" not in fields):
        tcp_port = _number(fields.get("tcp-port", "0"), "tcp-port", 65535)
        tls_port = port
    else:
        tcp_port = port
        tls_port = _number(fields.get("tls-port", "0"), "tls-port", 65535)
    return replace(
        node,
        ip=match["ip"],
        tcp_port=tcp_port,
        tls_port=tls_port,
        bus_port=bus_port,
        hostname=hostname,
        human_name=safe_human_name(fields.get("nodename", "")),
        shard_id=_id(fields["shard-id"]) if "shard-id" in fields else "",
    )


def _fields(words: list[str]) -> dict[str, str]:
    """Parse the `key=value` fields. Unknown keys from later versions are informational, so they pass."""
    fields: dict[str, str] = {}
    for word in words:
        key, separator, value = word.partition("=")
        if not separator or not key:
            raise ValueError(f"{word!r} is not of the form key=value")
        if key in fields:
            raise ValueError(f"{key} is given twice")
        fields[key] = value
    return fields


def _flags(text: str) -> NodeFlag:
    flags = NodeFlag.NONE
    for name in text.split(","):
        if name not in FLAG_NAMES:
            raise ValueError(f"unknown flag {name!r}")
        flags |= FLAG_NAMES[name]
    if flags & NodeFlag.PRIMARY and flags & NodeFlag.REPLICA:
        raise ValueError("both master and slave")
    if flags & NodeFlag.MYSELF and not flags & (NodeFlag.PRIMARY | NodeFlag.REPLICA):
        raise ValueError("myself is neither master nor slave")
    return flags


def _slot_range(word: str) -> tuple[int, int]:
    match = _match_slots(word)
    if match is None:
        raise ValueError(f"{word!r} is neither a slot nor a range of slots")
    first = int(match[1])
    last = int(match[2] or match[1])
    if not first <= last < SLOT_COUNT:
        raise ValueError(f"{word!r} is not a range within 0-{SLOT_COUNT - 1}")
    return first, last


def _open_slot(word: str) -> tuple[int, str, str]:
    match = _match_open_slot(word)
    if match is None or int(match[1]) >= SLOT_COUNT:
        raise ValueError(f"{word!r} is not an open slot")
    return int(match[1]), match[2], match[3]


def _id(text: str) -> str:
    if not _is_id(text):
        raise ValueError(f"{text!r} is not an id of 40 characters of a-z0-9")
    return text


def _number(text: str, what: str, maximum: int) -> int:
    if not _is_number(text) or int(text) > maximum:
        raise ValueError(f"{what} {text!r} is not a number from 0 to {maximum}")
    return int(text)
