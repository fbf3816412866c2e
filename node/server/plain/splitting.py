"""Finds where the proxy sends a command with keys, and splits MGET and its kin into one for each slot."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from itertools import zip_longest
from typing import NamedTuple

from shoal.cluster.slots import key_slot
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.plain import merges
from shoal.node.server.plain.chosen_pipelines import Request, split_values
from shoal.node.server.plain.merges import Merge
from shoal.node.server.state.command_entry import ANY_SLOT, SEVERAL_SLOTS, CommandEntry

CROSS_SLOT = (
    "CROSSSLOT Keys in request don't hash to the same slot. Database 0 is spread over all shards. Use"
    " database 1 by ending the URL in /1 (with cluster-whole-databases yes), or give the keys one hash tag."
)
_DELETIONS = ("DEL", "UNLINK")
"""These are split by default. A full shard takes them, and repeating a partial one completes it."""
_MERGES = {"response_policy:agg_sum": merges.total, "response_policy:all_succeeded": merges.first}


class Parts(NamedTuple):
    """A command's parts for each slot, and how to merge their replies."""

    by_slot: dict[int, Arguments]
    """ANY_SLOT for a command without keys."""
    merge: Merge = merges.first


def may_split(entry: CommandEntry) -> bool:
    """Whether a multi-key command may run as one command for each slot, as MGET, MSET and DEL may."""
    is_declared = "request_policy:multi_shard" in entry.spec.tips
    return entry.key_slice is not None and (is_declared or entry.spec.name in ("JSON.MGET", "FT.MGET"))


def parts_of(entry: CommandEntry, argv: Arguments, *, splits_writes: bool) -> Parts:
    """Split a command by slot. Raises CommandError if it has to be atomic across slots.

    A write such as MSET has to be, unless `splits_writes` says that the user has given that up.
    """
    slot = entry.slot(argv) if entry.names_keys else ANY_SLOT
    if slot != SEVERAL_SLOTS:
        return Parts({slot: argv})
    keys = entry.key_slice
    if keys is None or not may_split(entry):
        raise CommandError(CROSS_SLOT)
    start, end, step = keys.indices(len(argv))
    if (end - start) % step:
        raise CommandError(f"ERR wrong number of arguments for '{entry.spec.full_name}' command")
    if entry.is_write and entry.spec.name not in _DELETIONS and not splits_writes:
        raise CommandError(CROSS_SLOT)
    positions: dict[int, list[int]] = defaultdict(list)
    for position in range(start, end, step):
        positions[key_slot(argv[position])].append(position)
    by_slot = {
        slot: [*argv[:start], *[argument for at in some for argument in argv[at : at + step]], *argv[end:]]
        for slot, some in positions.items()
    }
    in_order: Merge = partial(_in_order_of_keys, [at for some in positions.values() for at in some])
    merge = next((_MERGES[tip] for tip in entry.spec.tips if tip in _MERGES), in_order)
    return Parts(by_slot, merges.unless_failed(merge, is_write=entry.is_write))


def _in_order_of_keys(positions: list[int], replies: list[bytes]) -> bytes:
    """Merge the replies of a split MGET. `positions` has the index of each value's key in the command."""
    values = [value for reply in replies for value in merges.elements(reply)]
    return merges.array([value for _, value in sorted(zip(positions, values, strict=True))])


def split_by_slot(request: Request, replies: list[bytes]) -> list[Request]:
    """Replace a refused request with one for each slot. Returns those that have not run.

    The compiled fast path sends all parts for a shard as one request. Their slots may have several owners by
    now, and the primary has run as many of them as there are `replies`.
    """
    client = request.client
    upstream = request.upstream
    # Only a request with commands for several slots has a `key_position`.
    if not request.key_position or client is None or upstream is None:
        return [request]
    parts = []
    for command, reply in zip_longest(split_values(request.data), replies):
        key = merges.text(merges.elements(command)[request.key_position])
        part = Request(command, key_slot(key), request.may_write)
        part.client = client
        part.upstream = upstream
        part.finish = request.finish
        part.reply = reply
        parts.append(part)
    # The parts take the request's place in the client's queue, which keeps the order of its replies.
    position = client.requests.index(request)
    client.requests.rotate(-position)
    client.requests.popleft()
    client.requests.extendleft(reversed(parts))
    client.requests.rotate(position)
    client.in_flight += len(parts) - len(replies) - 1
    if replies and request.may_write:
        # A part has written, so the client's next WAIT must ask this primary.
        client.written.add(upstream.incarnation)
    return parts[len(replies) :]
