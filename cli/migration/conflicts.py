"""Keep both values of a key that differs between two nodes, so that a repair can finish.

How it arises: SETSLOT STABLE closes a half-moved slot on its owner, as `redis-cli --cluster fix` does. The
keys on the other node are hidden until they move back, and a client creates one of them again.
Why the owner allows it: it cannot know which keys the other node has while that node is unreachable, and
STABLE is how an operator makes it serve the slot in just that case.
The rule: the value that clients see keeps its name. The hidden one gets a new name in the same slot, and
ends up on the owner like any other key.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Literal

from shoal.cli.errors import ReplyError
from shoal.cli.migration.value_comparison import call_asking
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cluster.slots import key_slot
from shoal.support.error_texts import KnownError

PREFIX = "shoal-conflict:"
_TAGS_FOR_ALL_SLOTS = 110_000


@dataclass(frozen=True, slots=True)
class Conflict:
    """A key that had two values, and the new name of the hidden one."""

    key: bytes
    saved_as: bytes


async def set_aside(
    node: Client, keys: Sequence[bytes], how: Literal["COPY", "RENAME"], saved: list[Conflict]
) -> None:
    """Store the values that `node` has in an importing slot under new names, and add those to `saved`.

    An importing slot serves a command with two keys only if both exist, so a placeholder comes first. Raises
    ReplyError unless each value is saved or no longer exists.
    """
    conflicts = [Conflict(key, _new_name(key)) for key in keys]
    replace = ("REPLACE",) if how == "COPY" else ()
    commands: list[Command] = []
    for each in conflicts:
        commands += [("SET", each.saved_as, ""), (how, each.key, each.saved_as, *replace)]
    replies = await call_asking(node, commands)
    placeholders = replies[::2]
    outcomes = replies[1::2]
    for index, outcome in enumerate(outcomes):
        if isinstance(outcome, ReplyError) and KnownError.MODULE_CANNOT_COPY.matches(outcome):
            outcomes[index] = await _copy_by_dump(node, conflicts[index])
    unused: list[Command] = []
    for each, reply in zip(conflicts, outcomes, strict=True):
        if reply in (b"OK", 1):
            saved.append(each)
        else:
            unused.append(("DEL", each.saved_as))
    await call_asking(node, unused)
    for reply in (*placeholders, *outcomes):
        if isinstance(reply, ReplyError) and reply.code != "TRYAGAIN":
            raise ReplyError(f"{node.address} cannot keep the second value of a key: {reply}")


async def _copy_by_dump(node: Client, conflict: Conflict) -> Reply:
    """Copy a value whose module does not support COPY. Like COPY, this returns 0 if the key is gone."""
    ttl_ms, payload = await call_asking(node, [("PTTL", conflict.key), ("DUMP", conflict.key)])
    for reply in (ttl_ms, payload):
        if isinstance(reply, ReplyError):
            return reply
    if not (isinstance(ttl_ms, int) and isinstance(payload, bytes)):
        return 0
    restore = ("RESTORE", conflict.saved_as, 0 if ttl_ms < 0 else max(ttl_ms, 1), payload, "REPLACE")
    (reply,) = await call_asking(node, [restore])
    return reply


def _new_name(key: bytes) -> bytes:
    """Return a name in the same slot for a key's second value.

    The hash tag comes first, so braces in the key do not count. The random part keeps it unique.
    """
    return f"{PREFIX}{hash_tag(key)}:{secrets.token_hex(6)}:".encode() + key


def hash_tag(key: bytes) -> str:
    """Return a hash tag, with its braces, that puts a name in the slot of `key`."""
    return f"{{{_tags()[key_slot(key)]}}}"


@cache
def _tags() -> dict[int, int]:
    return {key_slot(b"%d" % number): number for number in range(_TAGS_FOR_ALL_SLOTS)}
