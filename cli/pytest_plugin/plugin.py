"""The options, hooks and fixtures that pytest loads."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pathlib import Path

    import redis
    import redis.asyncio

    from shoal.cli.embedded import Cluster, Server, SingleShard
    from shoal.cli.pytest_plugin.emulation import RefusalSummary
    from shoal.cli.pytest_plugin.marker import Marker
    from shoal.cli.pytest_plugin.servers import Servers
    from shoal.cli.pytest_plugin.sessions import ExplorationReport

_EXPLORER = "shoal-explorer"
_SERVERS = "shoal-servers"
_MARKER_FIXTURE = "_shoal_marker"


def _release_name(text: str) -> str:
    from shoal.cli.console.argument_values import release_name

    return release_name(text)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("shoal")
    group.addoption(
        "--shoal-as-redis",
        action="store_true",
        help="serve the Redis fixtures of pytest-redis and pytest-databases with Shoal",
    )
    group.addoption(
        "--shoal-env",
        action="append",
        metavar="NAME[=FIXTURE.FIELD]",
        help="start shoal_server, or a fixture such as shoal_plain_cluster, before conftest.py loads,"
        " and put its URL in this environment variable, or its host, port, nodes, sentinel or cacert",
    )
    group.addoption(
        "--shoal-tls",
        action="store_true",
        help="start all of Shoal's fixtures with TLS and generated certificates",
    )
    group.addoption(
        "--shoal-emulate",
        type=_release_name,
        metavar="SERVER",
        help="refuse what this server lacks, such as redis:7.0 or valkey:8.1, and list the refusals",
    )
    group.addoption(
        "--shoal-port",
        type=int,
        metavar="PORT",
        help="start shoal_server on this port before conftest.py loads",
    )
    group.addoption(
        "--shoal-explore",
        action="store_true",
        help="run each passing test again for each of its writes, with that one reply lost",
    )
    group.addoption(
        "--shoal-faults",
        metavar="LIST",
        help="explore these kinds of fault: all, or some of lost-reply, close, noscript, expire,"
        " drop-subscribers, readonly, lost-write, timeout and data-loss",
    )
    group.addoption(
        "--shoal-hang-timeout",
        type=seconds,
        metavar="SECONDS",
        help="stop a rerun after this time (default: 10 seconds plus ten times that of a clean run)",
    )
    group.addoption(
        "--shoal-budget",
        type=seconds,
        metavar="SECONDS",
        help="start no further fault once the reruns have taken this time",
    )
    group.addoption("--shoal-repeat", metavar="ID", help="repeat one run from the report of --shoal-explore")
    group.addoption(
        "--shoal-check-cluster",
        action="store_true",
        help="list the commands to a standalone server that a cluster would refuse",
    )
    group.addoption(
        "--shoal-baseline",
        metavar="FILE",
        help="accepted findings of exploring and of the cluster check; any other finding fails the run",
    )
    group.addoption("--shoal-accept", action="store_true", help="add the new findings to the baseline")
    parser.addini("shoal_config", "directives for every Shoal node, one per line", type="linelist")


def seconds(text: str) -> float:
    """Parse a duration. argparse shows the name of this function in its errors."""
    from shoal.cli.console.argument_values import positive_seconds

    return positive_seconds(text)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Start the server early, because settings modules often read its address when they are imported."""
    options = early_config.known_args_namespace
    if (options.shoal_env or options.shoal_port) and not (options.help or options.version):
        if options.shoal_port and getattr(options, "numprocesses", None):
            raise pytest.UsageError("xdist workers cannot share --shoal-port; use --shoal-env=NAME instead")
        _servers(early_config).start_service(options.shoal_port or 0, options.shoal_env or ())


@pytest.hookimpl(specname="pytest_load_initial_conftests")
def pytest_load_initial_conftests_again(early_config: pytest.Config) -> None:
    """Run after pytest-env and its like, which also ask to be first, and before conftest.py loads."""
    if early_config.pluginmanager.has_plugin(_SERVERS):
        _servers(early_config).restore_variables()


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        "shoal(primaries, replicas, witnesses, durable, tls, password, config, client, snapshot,"
        " follow_clock): configure Shoal's fixtures",
    )
    if config.getoption("shoal_as_redis"):
        # Of two plugins with the same fixture, the one that was registered last wins.
        config.pluginmanager.import_plugin("shoal.cli.pytest_plugin.drop_in")
    config.addinivalue_line("markers", "shoal_explore(max_replies): run this test as with --shoal-explore")
    if config.getoption("shoal_accept") and config.getoption("shoal_baseline") is None:
        raise pytest.UsageError("--shoal-accept needs --shoal-baseline=FILE")
    if config.getoption("shoal_faults") is not None:
        config.option.shoal_explore = True
    config.pluginmanager.register(_ResultListener(config))
    config.pluginmanager.register(_RefusalListener(config))
    if config.getoption("shoal_check_cluster"):
        from shoal.cli.pytest_plugin.cluster_check import ClusterCheck

        config.pluginmanager.register(ClusterCheck(config))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    has_option = config.getoption("shoal_explore") or config.getoption("shoal_repeat") is not None
    if has_option or any(item.get_closest_marker("shoal_explore") for item in items):
        from shoal.cli.pytest_plugin.explore import Explorer

        if (explorer := config.pluginmanager.get_plugin(_EXPLORER)) is None:
            config.pluginmanager.register(explorer := Explorer(config), _EXPLORER)
        explorer.select(items)
    if _emulates(config, items):
        from shoal.cli.pytest_plugin.emulation import RefusalRecorder

        config.pluginmanager.register(RefusalRecorder(config))
    if folder := _emulating_run():
        from shoal.cli.pytest_plugin.emulation import CallSiteWriter

        config.pluginmanager.register(CallSiteWriter(config, folder))


def _emulating_run() -> Path | None:
    """Return the folder of the `shoal run` around this session, if its nodes emulate another server."""
    if "SHOAL_RUN" not in os.environ:  # other sessions import nothing for this
        return None
    from shoal.cli.local.current_run import REFUSALS_LINK, run_folder

    folder = run_folder()
    return folder if folder and (folder / REFUSALS_LINK).exists() else None


def _emulates(config: pytest.Config, items: list[pytest.Item]) -> bool:
    """Whether the option, `shoal_config` or a marker sets the directive `emulate`."""
    names = [name for line in config.getini("shoal_config") for name in line.split()[:1]]
    for item in items:
        names += (name for mark in item.iter_markers("shoal") for name in mark.kwargs.get("config") or ())
    return bool(config.getoption("shoal_emulate")) or "emulate" in names


class _RefusalListener:
    """Starts the summary of an emulation with the first result that has one. See `_ResultListener`."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._summary: RefusalSummary | None = None

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        rows = getattr(report, "shoal_refusals", None)
        if rows is None:
            return
        if self._summary is None:
            from shoal.cli.pytest_plugin.emulation import RefusalSummary

            self._summary = RefusalSummary()
            self._config.pluginmanager.register(self._summary)
        self._summary.add(rows)


class _ResultListener:
    """Starts the report of exploring. The controller of xdist learns of a marker only from a result."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._report: ExplorationReport | None = None
        if config.getoption("shoal_explore") and config.getoption("shoal_repeat") is None:
            self._started_report()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if result := getattr(report, "shoal_explore", ""):
            self._started_report().add(result)

    def _started_report(self) -> ExplorationReport:
        from shoal.cli.pytest_plugin.sessions import ExplorationReport

        if self._report is None:
            self._report = ExplorationReport(self._config)
            self._config.pluginmanager.register(self._report)
        return self._report


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Pass the marker as a parameter. pytest then rebuilds the session's fixtures whenever it changes."""
    if _MARKER_FIXTURE in metafunc.fixturenames and metafunc.definition.get_closest_marker("shoal"):
        from shoal.cli.pytest_plugin.marker import Marker, read_marker

        ids = [getattr(pytest, "HIDDEN_PARAM", "shoal")]  # new in pytest 8.4
        if (marker := read_marker(metafunc.definition)) != Marker():
            metafunc.parametrize(_MARKER_FIXTURE, [marker], indirect=True, ids=ids)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Refuse a marker that `pytest_generate_tests` could not see."""
    if not item.get_closest_marker("shoal"):
        return
    from shoal.cli.pytest_plugin.marker import Marker, read_marker

    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    is_seen = parameters.get(_MARKER_FIXTURE, Marker()) == read_marker(item)
    if not is_seen and _MARKER_FIXTURE in getattr(item, "fixturenames", ()):
        pytest.fail("pytest.mark.shoal works on a function, a plain class or a module", pytrace=False)
    if not item.config.pluginmanager.has_plugin(_SERVERS):  # too late for pytest to call its hook
        _servers(item.config).pytest_runtest_setup(item)


def _servers(config: pytest.Config) -> Servers:
    from shoal.cli.pytest_plugin.servers import Servers

    servers = config.pluginmanager.get_plugin(_SERVERS)
    if not isinstance(servers, Servers):
        servers = Servers(config)
        config.pluginmanager.register(servers, _SERVERS)
    return servers


@pytest.fixture(scope="session")
def _shoal_marker(request: pytest.FixtureRequest) -> Marker:
    from shoal.cli.pytest_plugin.marker import Marker

    return getattr(request, "param", Marker())


@pytest.fixture(scope="session")
def shoal_server(pytestconfig: pytest.Config, _shoal_marker: Marker) -> Iterator[Server]:
    """A running `shoal.Server`. Faults and an advanced clock are undone before the next test."""
    with _servers(pytestconfig).standalone.use(_shoal_marker.for_server()) as server:
        yield server


@pytest.fixture(scope="session")
def shoal_cluster(pytestconfig: pytest.Config, _shoal_marker: Marker) -> Iterator[Cluster]:
    """A running `shoal.Cluster`. Faults and an advanced clock are undone before the next test."""
    with _servers(pytestconfig).clusters.use(_shoal_marker) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def shoal_plain_cluster(pytestconfig: pytest.Config, _shoal_marker: Marker) -> Iterator[Cluster]:
    """Like `shoal_cluster`, with `plain=True`: any client can use its `plain_url()`."""
    with _servers(pytestconfig).plain_clusters.use(_shoal_marker) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def shoal_single_shard(pytestconfig: pytest.Config, _shoal_marker: Marker) -> Iterator[SingleShard]:
    """A running `shoal.SingleShard`. Faults and an advanced clock are undone before the next test."""
    with _servers(pytestconfig).single_shards.use(_shoal_marker) as shard:
        yield shard


@pytest.fixture
def _shoal_empty_server(pytestconfig: pytest.Config, shoal_server: Server) -> Server:
    _servers(pytestconfig).standalone.clear_once(shoal_server)
    return shoal_server


@pytest.fixture
def shoal_redis(pytestconfig: pytest.Config, _shoal_empty_server: Server) -> Iterator[redis.Redis]:
    """A redis-py client of `shoal_server`, which has no keys when the test starts."""
    with _shoal_empty_server.client(**_servers(pytestconfig).marker.client) as client:
        yield client


@pytest.fixture
def shoal_redis_async(
    request: pytest.FixtureRequest, _shoal_empty_server: Server
) -> Iterator[redis.asyncio.Redis]:
    """Like `shoal_redis`, for a test under asyncio, anyio or trio."""
    from shoal.cli.pytest_plugin.async_clients import for_test

    options = _servers(request.config).marker.client
    with for_test(request, _shoal_empty_server.async_client(**options)) as client:
        yield client


@pytest.fixture
def shoal_redis_cluster(pytestconfig: pytest.Config, shoal_cluster: Cluster) -> redis.RedisCluster:
    """A redis-py client of `shoal_cluster`, which has no keys when the test starts."""
    servers = _servers(pytestconfig)
    servers.clusters.clear_once(shoal_cluster)
    return servers.cluster_client(shoal_cluster)


@pytest.fixture
def shoal_redis_plain(pytestconfig: pytest.Config, shoal_plain_cluster: Cluster) -> Iterator[redis.Redis]:
    """A `redis.Redis` for database 1 of `shoal_plain_cluster`. No database has keys when the test starts."""
    _servers(pytestconfig).plain_clusters.clear_once(shoal_plain_cluster)
    with shoal_plain_cluster.plain_client(**_servers(pytestconfig).marker.client) as client:
        yield client


@pytest.fixture
def shoal_redis_sentinel(
    pytestconfig: pytest.Config, shoal_single_shard: SingleShard
) -> Iterator[redis.Redis]:
    """A redis-py client that follows the primary of `shoal_single_shard`, which has no keys at the start."""
    _servers(pytestconfig).single_shards.clear_once(shoal_single_shard)
    with shoal_single_shard.client(**_servers(pytestconfig).marker.client) as client:
        yield client
