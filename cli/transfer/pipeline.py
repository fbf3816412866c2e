"""Pass the keys of a database to a sink, which writes or compares them.

The next batch is read while the sink sends the last one, so the tool and both servers work at once.
Only those two batches are in memory. Each side is used by one task at a time, because transactions and
reloads of the topology need its connections for themselves.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterable
from contextlib import aclosing
from functools import partial
from typing import Protocol

from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.tasks import both
from shoal.cli.transfer.dataset import Batch, Dataset


class Sink(Protocol):
    """The last stage of the pipeline. It may get a key more than once."""

    async def send(self, batch: Batch) -> Batch:
        """Handle the common case without using the source, and return the keys that need more."""

    async def resolve(self, batch: Batch) -> None:
        """Handle the keys that `send` has returned. This may use both sides."""

    async def send_large(self, key: bytes) -> None:
        """Handle a key that is too large for a batch. This may use both sides."""


async def run_pipeline(
    source: Dataset,
    key_lists: AsyncIterable[list[bytes]],
    sink: Sink,
    progress: ProgressDisplay | None = None,
) -> None:
    """Read the listed keys that still exist, and pass them to the sink."""
    async with aclosing(_read(source, key_lists)) as items:

        async def read_next() -> Batch | bytes | None:
            return await anext(items, None)

        item = await read_next()
        while item is not None:
            if isinstance(item, Batch):
                rest, following = await both(partial(sink.send, item), read_next)
                if rest:
                    await sink.resolve(rest)
                if progress:
                    progress.keys(len(item), item.size)
            else:
                await sink.send_large(item)
                if progress:
                    progress.keys(1)
                following = await read_next()
            item = following


async def _read(
    source: Dataset, key_lists: AsyncIterable[list[bytes]]
) -> AsyncGenerator[Batch | bytes, None]:
    """Yield batches of small keys, and the name of each large key."""
    async for keys in key_lists:
        async with aclosing(source.read(keys)) as items:
            async for item in items:
                if isinstance(item, bytes) or item:
                    yield item
