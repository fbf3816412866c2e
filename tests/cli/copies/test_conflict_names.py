"""An import or a restore can have more conflicts than fit in memory."""

from __future__ import annotations

import tracemalloc
from types import SimpleNamespace

from shoal.cli.transfer.conflicts import open_conflicts


def test_conflicts_count_once_and_their_names_are_not_kept_in_memory():
    with open_conflicts(SimpleNamespace(database=0)) as conflicts:
        tracemalloc.start()
        try:
            conflicts.add(b"%500d" % (number // 2) for number in range(4000))
            summary = conflicts.summary(names_all=False)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert (summary.total, len(summary.names)) == (2000, 10)
    assert peak < 2000 * 500 // 4
