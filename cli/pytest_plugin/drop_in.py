"""`--shoal-as-redis`: the fixtures of pytest-redis and pytest-databases, served by `shoal_server`.

Neither package needs to be installed.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest

from shoal.cli.embedded import Server
from shoal.cli.pytest_plugin.marker import read_marker
from shoal.cli.supervisor.processes import own_server

if TYPE_CHECKING:
    import redis
    import redis.asyncio


@dataclass(frozen=True)
class Service:
    """The attributes with which the fixtures of both packages describe a server."""

    host: str
    port: int
    password: str | None
    username: None = None
    unixsocket: None = None
    db: int = 0


def pytest_configure(config: pytest.Config) -> None:
    """Make the fixtures that a project builds with the factories of pytest-redis start Shoal too."""
    if hasattr(config.option, "redis_exec"):
        config.option.redis_exec = shlex.join(own_server())


def _decodes(config: pytest.Config) -> bool:
    has_pytest_redis = hasattr(config.option, "redis_decode")
    return has_pytest_redis and bool(config.option.redis_decode or config.getini("redis_decode"))


def _options(request: pytest.FixtureRequest) -> dict[str, Any]:
    return {"decode_responses": _decodes(request.config), **read_marker(request.node).client}


@pytest.fixture
def redisdb(request: pytest.FixtureRequest, _shoal_empty_server: Server) -> Iterator[redis.Redis]:
    with _shoal_empty_server.client(**_options(request)) as client:
        yield client


@pytest.fixture
def redisdb_async(
    request: pytest.FixtureRequest, _shoal_empty_server: Server
) -> Iterator[redis.asyncio.Redis]:
    from shoal.cli.pytest_plugin.async_clients import for_test

    plain = _shoal_empty_server.async_client(**_options(request))
    with for_test(request, plain) as client:
        yield client


def _service(shoal_server: Server) -> Service:
    return Service(shoal_server.host, shoal_server.port, shoal_server.password)


def _host(shoal_server: Server) -> str:
    return shoal_server.host


def _port(shoal_server: Server) -> int:
    return shoal_server.port


redis_proc = pytest.fixture(_service, scope="session", name="redis_proc")
redis_noproc = pytest.fixture(_service, scope="session", name="redis_noproc")
redis_service = pytest.fixture(_service, scope="session", name="redis_service")
redis_host = pytest.fixture(_host, scope="session", name="redis_host")
redis_port = pytest.fixture(_port, scope="session", name="redis_port")
valkey_service = pytest.fixture(_service, scope="session", name="valkey_service")
valkey_host = pytest.fixture(_host, scope="session", name="valkey_host")
valkey_port = pytest.fixture(_port, scope="session", name="valkey_port")
