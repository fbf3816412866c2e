"""XDELEX and XACKDEL: deleting entries with regard to the consumer groups of their stream.

KEEPREF leaves a deleted entry in the pending entries lists, and DELREF removes it from those of all groups.
ACKED deletes only what all groups have read and acknowledged. Replicas get a plain XACK and XDEL.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key
from shoal.node.commands.stream.references import (
    ACKED,
    DELREF,
    KEEPREF,
    POLICIES,
    acknowledge,
    delete_references,
    policy_arg,
)
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.dataset.types.stream_ids import format_id, parse_strict_id
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import CommandError, Reply

# The replies for a single id.
NOT_FOUND = -1
DELETED = 1
STILL_REFERENCED = 2

_IDS = block("ids", Arg("numids", "integer"), Arg("id", multiple=True), token="IDS")


@command(
    "XDELEX",
    arity=-5,
    flags=Flag.WRITE | Flag.FAST,
    group="stream",
    since="8.2.0",
    complexity="O(log(N)+G) per id, for a stream of N entries and G groups.",
    summary="Deletes stream entries, with a policy for those that groups still reference.",
    keys=one_key(KeyUse.RW | KeyUse.DELETE),
    arguments=(key_arg(), policy_arg(), _IDS),
)
def xdelex(call: Call, key: bytes, *args: bytes) -> Reply:
    stream = call.db.change_as(key, Stream)
    policy, texts = _parse(args)
    if stream is None:
        return [NOT_FOUND] * len(texts)
    return _delete(call, key, stream, [parse_strict_id(text) for text in texts], policy)


@command(
    "XACKDEL",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    group="stream",
    since="8.2.0",
    complexity="O(log(N)+G) per id, for a stream of N entries and G groups.",
    summary="Acknowledges entries for a group and deletes them.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE | KeyUse.DELETE),
    arguments=(key_arg(), Arg("group"), policy_arg(), _IDS),
)
def xackdel(call: Call, key: bytes, name: bytes, *args: bytes) -> Reply:
    """Acknowledge the ids that are pending in the group, and delete those entries as the policy allows.

    Any other id, and the repeat of an id, gives NOT_FOUND.
    """
    stream = call.db.change_as(key, Stream)
    policy, texts = _parse(args)
    if stream is None or name not in stream.groups:
        return [NOT_FOUND] * len(texts)
    ids = [parse_strict_id(text) for text in texts]
    pending = [entry_id for entry_id in dict.fromkeys(ids) if entry_id in stream.groups[name].pending]
    acknowledge(call, key, stream, name, pending)
    results = {
        entry_id: DELETED if result == NOT_FOUND else result  # it was pending, though deleted before
        for entry_id, result in zip(pending, _delete(call, key, stream, pending, policy), strict=True)
    }
    return [results.pop(entry_id, NOT_FOUND) for entry_id in ids]


def _delete(call: Call, key: bytes, stream: Stream, ids: Sequence[int], policy: bytes) -> list[Reply]:
    """Delete the entries that the policy allows, and return the result for each id."""
    if policy == DELREF:
        delete_references(call, key, stream, ids)
    results: list[Reply] = []
    deleted: list[bytes] = []
    for entry_id in ids:
        if policy == ACKED and stream.is_referenced(entry_id):
            results.append(STILL_REFERENCED)
        elif stream.delete(entry_id):
            results.append(DELETED)
            deleted.append(format_id(entry_id))
        else:
            results.append(NOT_FOUND)
    if deleted:
        call.db.changed(key, "xdel", len(deleted))
        call.propagate(b"XDEL", key, *deleted)
    return results


def _parse(args: Sequence[bytes]) -> tuple[bytes, Sequence[bytes]]:
    """Parse the policy and the list after IDS, which may come in either order."""
    policy: bytes | None = None
    ids: Sequence[bytes] = ()
    position = 0
    while position < len(args):
        arg = args[position].upper()
        position += 1
        if arg in POLICIES and policy is None:
            policy = arg
        elif arg == b"IDS" and position < len(args):
            count = parse_integer(args[position])
            if count is None or count < 1:
                raise CommandError("ERR Number of IDs must be a positive integer")
            ids = args[position + 1 : position + 1 + count]
            if len(ids) < count:
                raise CommandError("ERR The `numids` parameter must match the number of arguments")
            position += 1 + count
        else:
            raise CommandError(SYNTAX_ERROR)
    return policy or KEEPREF, ids
