"""Slice sizes for saving and loading, and the pauses between slices.

A *slice* is the part of a file that is encoded or loaded at once. A pause lets the node serve its clients.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import TypeVar

from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.runtime.system import System
from shoal.node.server.config.config import Config

SLICE_BYTES = 64 * 1024
"""For blocking saves, where latency does not matter."""
LOADING_SLICE_BYTES = 256 * 1024
"""The turn between two slices costs as much as loading about 10 KB."""

STEP_BYTES = 8 * 1024
BACKGROUND_SLICE_NS = 200_000
"""A background save takes steps for this long, because the cost of a byte varies widely between values."""

ONE_KEY = 1
"""A budget that any key uses up."""
DELAY_POLL_SECONDS = 0.1
"""How often a pause checks whether CONFIG SET has shortened it."""

Result = TypeVar("Result")
Slices = Generator[int, None, Result]
"""A load in progress. Each step loads a slice and yields its number of keys or commands."""


def background_slice(encoder: SnapshotEncoder, config: Config, system: System) -> bytes:
    """Encode the next slice of a background save. With `rdb-key-save-delay`, it is a single key."""
    if config.rdb_key_save_delay > 0:
        return encoder.step(ONE_KEY)
    ends_ns = system.perf_counter_ns() + BACKGROUND_SLICE_NS
    data = encoder.step(STEP_BYTES)
    while len(data) < SLICE_BYTES and not encoder.done and system.perf_counter_ns() < ends_ns:
        data += encoder.step(STEP_BYTES)
    return data


def bytes_to_load(config: Config) -> int:
    """The size of a slice during loading."""
    return min(LOADING_SLICE_BYTES, config.loading_process_events_interval_bytes)


async def between_slices(config: Config, has_failed: Callable[[], bool], system: System) -> None:
    """Yield to other tasks, and sleep for `rdb-key-save-delay` unless the save has failed."""
    await _pause(
        lambda: 0 if config.rdb_key_save_delay <= 0 or has_failed() else config.rdb_key_save_delay, system
    )


async def after_loading(config: Config, keys: int, system: System) -> None:
    """Yield to other tasks, and sleep for `key-load-delay` per key."""
    await _pause(lambda: config.key_load_delay * keys, system)


async def _pause(microseconds: Callable[[], int], system: System) -> None:
    """Sleep for a delay that may change meanwhile, and in any case yield to other tasks."""
    slept = 0.0
    while (left := microseconds() / 1_000_000 - slept) > 0:
        await system.sleep(min(left, DELAY_POLL_SECONDS))
        slept += DELAY_POLL_SECONDS
    await system.checkpoint()
