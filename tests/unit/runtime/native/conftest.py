from math import inf

import pytest

from shoal.node.server.replication import positions


@pytest.fixture(autouse=True)
def _without_periodic_positions(monkeypatch):
    """Ticks follow the real clock here, so a position could enter the AOF between any two writes."""
    monkeypatch.setattr(positions, "RECORD_EVERY_MS", inf)
    monkeypatch.setattr(positions, "RECORD_EVERY_BYTES", inf)
