"""The real servers with modules, one of each for all tests of a session."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.differential.executor import RealServer, real_redis
from tests.peers import STACK74_SERVER, STACK88_SERVER


@pytest.fixture(scope="session")
def oracle() -> Iterator[RealServer]:
    with real_redis(STACK74_SERVER, "--enable-debug-command", "yes") as server:
        yield server


@pytest.fixture(scope="session")
def oracle88() -> Iterator[RealServer]:
    with real_redis(STACK88_SERVER, "--enable-debug-command", "yes") as server:
        yield server
