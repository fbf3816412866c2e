"""When a pending fsync makes the disk count as hung, and when that ends."""

import pytest

from shoal.node.server.state.disk_watch import MIN_BYTES_PER_MS, DiskWatch


@pytest.fixture
def watch() -> DiskWatch:
    watch = DiskWatch()
    watch.timeout_ms = 3000
    return watch


def hangs_after(watch: DiskWatch, from_ms: int, to_ms: int) -> bool:
    for now_ms in range(from_ms, to_ms + 1, 100):
        watch.advance(now_ms)
    return watch.is_hung


def test_a_large_flush_gets_more_time(watch: DiskWatch) -> None:
    watch.begin(10_000 * MIN_BYTES_PER_MS, 0)
    assert not hangs_after(watch, 0, 9900)
    assert hangs_after(watch, 9900, 10_000)


def test_an_fsync_behind_a_snapshot_keeps_its_extra_time(watch: DiskWatch) -> None:
    watch.begin(1, 0)
    watch.snapshot_bytes = 10_000 * MIN_BYTES_PER_MS
    assert not hangs_after(watch, 0, 8000)
    watch.snapshot_bytes = 0
    assert not hangs_after(watch, 8000, 9900)
    assert hangs_after(watch, 9900, 10_000)


def test_only_an_fsync_that_ends_in_time_shows_a_recovery(watch: DiskWatch) -> None:
    late = watch.begin(1, 0)
    assert hangs_after(watch, 0, 3000)
    watch.begin(1, 3000).is_done = True
    assert hangs_after(watch, 3000, 4000), "the first one is still pending"
    late.is_done = True
    assert hangs_after(watch, 4000, 5000)
    watch.begin(1, 5000).is_done = True
    assert not hangs_after(watch, 5000, 5100)
