"""Compare a key's value on two nodes, after a move or a copy finds that the key exists on the target."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import AskingClient, KeyClient
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.values.comparison import NO_KEY, PIPELINE_BYTES, Replies, Types, ValueComparison
from shoal.cli.values.whole_values import length_command, reader_for

_VALUES_AT_ONCE = 64


async def compare_values(first: Client, second: Client, keys: Sequence[bytes]) -> dict[bytes, bool]:
    """Return whether each key has the same value on both nodes. Keys on only one node are left out."""
    sides = _Node(first), _Node(second)
    comparison = ValueComparison(*sides, is_exact=True)
    are_equal: dict[bytes, bool] = {}
    for start in range(0, len(keys), _VALUES_AT_ONCE):
        outcomes = await comparison.compare(keys[start : start + _VALUES_AT_ONCE])
        # A key that has expired between two reads looks different, but is not a conflict.
        differing = [key for key, difference in outcomes.items() if difference]
        missing = {key for side in sides for key in await side.find_missing(differing)}
        are_equal |= {key: difference is None for key, difference in outcomes.items() if key not in missing}
    return are_equal


class _Node:
    """One end of a slot that may be open, as a side of a comparison."""

    def __init__(self, link: Client) -> None:
        link.accept_large_replies()
        self._link = link
        self.name = str(link.address)

    async def call(self, commands: Mapping[bytes, Command]) -> Replies:
        replies = await call_asking(self._link, list(commands.values())) if commands else []
        return dict(zip(commands, replies, strict=True))

    async def on_owner(self, key: bytes, work: Callable[[KeyClient], Awaitable[str]]) -> str:
        return await work(AskingClient(self._link))

    async def read_metadata(self, keys: Sequence[bytes]) -> tuple[Replies, Replies]:
        types = await self._read_types(keys)
        ttls = await self.call({key: ("PTTL", key) for key in keys})
        return types, {key: NO_KEY if types[key] == b"none" else ttls[key] for key in keys}

    async def find_missing(self, keys: Sequence[bytes]) -> list[bytes]:
        return [key for key, name in (await self._read_types(keys)).items() if name == b"none"]

    async def _read_types(self, keys: Sequence[bytes]) -> Replies:
        """Send TYPE. The source redirects for the keys of the batch that did move, so it lacks those."""
        replies = await self.call({key: ("TYPE", key) for key in keys})
        return {
            key: b"none" if isinstance(reply, ReplyError) and reply.code == "ASK" else reply
            for key, reply in replies.items()
        }

    async def estimate_sizes(self, types: Types) -> Mapping[bytes, int]:
        """Judge values by their lengths, because the user may not be allowed to run MEMORY."""
        lengths = await self.call({key: (length_command(name), key) for key, name in types.items()})
        return {key: _guess_size(types[key], length) for key, length in lengths.items()}


def _guess_size(type_name: bytes, length: Reply) -> int:
    longest = reader_for(type_name).longest
    if not isinstance(length, int) or length > longest:
        return PIPELINE_BYTES + 1
    return PIPELINE_BYTES * length // max(longest, 1)


async def call_asking(node: Client, commands: Sequence[Command]) -> list[Reply]:
    """Send each command after ASKING, so that either end of an open slot serves it."""
    asked: list[Command] = []
    for command in commands:
        asked += [("ASKING",), command]
    return (await node.call_many(asked))[1::2]
