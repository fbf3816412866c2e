"""The common part of blocking pops from lists and sorted sets."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from shoal.node.commands.call import Call, KeyWait
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.resp.replies import NO_REPLY, NULL_ARRAY, Reply

Collection = TypeVar("Collection", ListValue, SortedSet)


def take_or_wait(
    call: Call,
    kind: type[Collection],
    keys: tuple[bytes, ...],
    take: Callable[[bytes, Collection], Reply],
    timeout_ms: int,
    destination: bytes | None = None,
) -> Reply:
    """Call `take` on the first key that exists, or block until one does.

    The server calls `serve` again when a key becomes ready, and NO_REPLY from it keeps the client blocked.
    `destination` is the key that BLMOVE pushes to. Where it cannot block, such a move replies with a null
    string instead of a null array.
    """

    def serve(_ready: bytes) -> Reply:
        for key in keys:  # the order of the keys decides, not which became ready first
            value = call.db.change_as(key, kind)
            if value is not None:
                return take(key, value)
        return NO_REPLY

    reply = serve(keys[0])
    if reply is not NO_REPLY:
        return reply
    no_wait_reply = NULL_ARRAY if destination is None else None
    return call.wait_for_keys(
        KeyWait(keys, kind, serve, timeout_ms, no_wait_reply=no_wait_reply, destination=destination)
    )
