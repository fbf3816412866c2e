"""Virtual time is not cheap, so only the scenarios with the marker `smoke` are in the quick run."""

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.slow)
