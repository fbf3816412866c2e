"""Commands for all primaries of a cluster. A user who named no node means the whole cluster.

The commands are listed here, and not taken from the tips of COMMAND. Those would also spread INFO, PING and
CONFIG SET, and have no rule for SCAN and RANDOMKEY.
"""

from __future__ import annotations

import random
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import NamedTuple

from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.network.addresses import Address
from shoal.cli.network.blocking import BlockingClient, Frame
from shoal.cli.shell.slot_map import read_primaries
from shoal.cli.topology.views import NodeEntry, parse_cluster_nodes
from shoal.cluster.slot_sets import ALL_SLOTS, ranges_to_bits

Connect = Callable[[Address, float], BlockingClient]
"""Opens a connection that is logged in, and has this timeout in seconds."""

READS_ALL_KEYS = (b"DBSIZE", b"KEYS")
_ANSWER_SECONDS = 5.0
_CHECKSUMS = 10_000
_MAX_CURSOR_DIGITS = 40
_ALL_NEEDED = "this command needs every shard. See shoal why, or name one node with -p"


def _first(replies: Sequence[Frame]) -> Frame:
    return replies[0]


def _joined(replies: Sequence[Frame]) -> Frame:
    return Frame("*", items=tuple(item for reply in replies for item in reply.items))


def _sum(replies: Sequence[Frame]) -> Frame:
    return Frame(":", b"%d" % sum(reply.integer for reply in replies))


def _any_key(replies: Sequence[Frame]) -> Frame:
    return random.choice([reply for reply in replies if reply.kind != "_"] or replies)


def _on_all(replies: Sequence[Frame]) -> Frame:
    """Merge replies to SCRIPT EXISTS: a script exists only if every primary has it."""
    answers = zip(*(reply.items for reply in replies), strict=False)
    return Frame("*", items=tuple(min(each, key=lambda answer: answer.data) for each in answers))


_MERGES = {
    b"KEYS": _joined, b"DBSIZE": _sum, b"RANDOMKEY": _any_key, b"FLUSHALL": _first, b"FLUSHDB": _first,
    b"SCRIPT LOAD": _first, b"SCRIPT FLUSH": _first, b"SCRIPT EXISTS": _on_all, b"FUNCTION LOAD": _first,
    b"FUNCTION DELETE": _first, b"FUNCTION FLUSH": _first, b"FUNCTION RESTORE": _first,
}  # fmt: skip


class Shard(NamedTuple):
    client: BlockingClient
    entry: NodeEntry
    """The primary's own line of CLUSTER NODES."""


def is_for_all_shards(command: Sequence[bytes]) -> bool:
    name = _name(command)
    if name == b"SCAN":  # the server explains an invalid cursor
        return len(command) > 1 and command[1].isdigit() and len(command[1]) <= _MAX_CURSOR_DIGITS
    return name in _MERGES


def is_about_keys(command: Sequence[bytes]) -> bool:
    """Whether a command for all shards would miss the keys that move between them."""
    return command[0].upper() not in (b"SCRIPT", b"FUNCTION")


def run_on_shards(shards: Sequence[Shard], command: Sequence[bytes]) -> Frame:
    """Return the merged reply. An error that only some primaries give names the first of them."""
    if _name(command) == b"SCAN":
        return _scan(shards, int(command[1]), command[2:])
    for shard in shards:
        shard.client.send(command)
    replies = [shard.client.receive() for shard in shards]
    failed = [(shard, reply) for shard, reply in zip(shards, replies, strict=True) if reply.is_error]
    if not failed:
        return _MERGES[_name(command)](replies)
    shard, error = failed[0]
    if len(failed) == len(shards):
        return error
    where = f" (on {shard.client.address}; {len(shards) - len(failed)} of {len(shards)} primaries ran it)"
    return Frame("-", error.data + where.encode())


def _name(command: Sequence[bytes]) -> bytes:
    name = command[0].upper()
    return b" ".join(command[:2]).upper() if name in (b"SCRIPT", b"FUNCTION") else name


def _scan(shards: Sequence[Shard], cursor: int, options: Sequence[bytes]) -> Frame:
    """Scan one shard after the other, up to the first that has more keys.

    The cursor holds that shard's number and its own cursor. It also holds a checksum of the primaries and
    their slots, because another node would misread the cursor and skip keys.
    """
    slot_map = [(shard.entry.id, shard.entry.ranges) for shard in shards]
    checksum = zlib.crc32(repr(slot_map).encode()) % _CHECKSUMS
    if cursor and cursor % _CHECKSUMS != checksum:
        return Frame("-", b"ERR invalid cursor; after a failover or a reshard, start again with 0")
    position, first = divmod(cursor // _CHECKSUMS, len(shards))
    keys: list[Frame] = []
    cursor = 0
    for number in range(first, len(shards)):
        following, found = shards[number].client.scan_step(b"%d" % position, *options)
        keys += (Frame("$", key) for key in found)
        if position := Frame("$", following).integer:
            cursor = (position * len(shards) + number) * _CHECKSUMS + checksum
            break
    return Frame("*", items=(Frame("$", b"%d" % cursor), Frame("*", items=tuple(keys))))


@contextmanager
def open_shards(seeds: Sequence[Address], connect: Connect, *, needs_all_keys: bool) -> Iterator[list[Shard]]:
    """Connect to every primary, in the order of their slots. Raises CliError unless they own all slots.

    With `needs_all_keys`, it also does so if a slot is moving, or has moved by the end of the block.
    """
    with ExitStack() as stack:
        shards = []
        for address in _find_primaries(seeds, connect):
            try:
                client = stack.enter_context(closing(connect(address, _ANSWER_SECONDS)))
                shards.append(Shard(client, _own_entry(client)))
            except ConnectionLostError as problem:
                raise CliError(f"the primary {address} does not answer; {_ALL_NEEDED}") from problem
        if ranges_to_bits(pair for shard in shards for pair in shard.entry.ranges) != ALL_SLOTS:
            raise CliError(f"some slots have no primary at the moment; {_ALL_NEEDED}")
        if needs_all_keys and any(shard.entry.migrating for shard in shards):
            raise CliError(
                "a slot is moving, and this would miss its keys; wait, or finish it with shoal fix"
            )
        for shard in shards:
            shard.client.set_timeout(None)  # KEYS and FLUSHALL may take long
        yield shards
        if needs_all_keys and any(map(_has_moved_keys, shards)):
            raise CliError("slots have moved meanwhile, so some keys may have been missed; run this again")


def _has_moved_keys(shard: Shard) -> bool:
    now = _own_entry(shard.client)
    return bool(now.migrating) or now.ranges != shard.entry.ranges


def _find_primaries(seeds: Sequence[Address], connect: Connect) -> list[Address]:
    """Return the primaries from the first seed that knows any."""
    primaries = None
    for seed in seeds:
        with suppress(ConnectionLostError), closing(connect(seed, _ANSWER_SECONDS)) as client:
            primaries = read_primaries(client)
        if primaries:
            break
    if primaries is None:
        raise CliError("no node of the cluster answers; see shoal why")
    return primaries


def _view(client: BlockingClient) -> list[NodeEntry]:
    return parse_cluster_nodes(client.call("CLUSTER", "NODES").text)


def _own_entry(client: BlockingClient) -> NodeEntry:
    return next(entry for entry in _view(client) if entry.is_myself)
