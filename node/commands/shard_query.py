"""What a command gives to `Call.ask_shards`, to run a query such as a search on all shards of a cluster.

`docs/internals/shard-queries.md` has the design.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from shoal.node.resp.replies import Reply
from shoal.support.lazy_dataclasses import dataclass


class Answers(list[Any]):
    """The answers to a `ShardQuery`, in any order. No two are about the same key."""

    is_complete = True
    """False if some slots or shards have not answered, which `allows_partial` permits."""


@dataclass(frozen=True, slots=True)
class ShardQuery:
    """A command without keys, split into the work of each shard and the merge of the results."""

    command: Sequence[bytes]
    """What the shards run, usually the running command. There, `ask_shards` returns the result of `part`."""
    part: Callable[[], Any]
    """Answers for the keys that pass `Call.key_filter`.

    The answer consists of None, numbers, bytes, lists, and dicts with bytes as keys.
    """
    merge: Callable[[Answers], Reply]
    """Returns the reply. It may run in a later turn, and must not use keys. It may ask the shards again."""
    timeout_ms: int = 0
    """How long the client waits for other shards. 0 means `cluster-node-timeout`."""
    allows_partial: bool = False
    """Whether to merge what has arrived if a shard fails or is late. Otherwise the reply is an error."""
    by_slot: bool = True
    """If False, each primary runs `command` once, even one without slots, and its reply is the answer."""
    may_be_long: bool = False
    """Whether the shards answer in steps. Other queries then do not wait behind it."""
    is_patient: bool = False
    """Whether the time is extended for shards that are at work on their answers, unless they seem to fail."""
