"""The servers of one pytest process. Under xdist, each worker has its own."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

import pytest

from shoal.cli.embedded import Cluster, Error, Server, SingleShard
from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.exports import FIELDS, read_field
from shoal.cli.embedded.group import (
    NodeGroup,
    configure_for_test,
    is_started,
    processes_of,
    reset_between_tests,
    start_while,
)
from shoal.cli.pytest_plugin.marker import Marker, has_tls_option, read_marker
from shoal.cli.pytest_plugin.variables import Variable, means_same_server, parse_variable
from shoal.node.resp.inline import UnbalancedQuotes, split_words

if TYPE_CHECKING:
    import redis

Group = TypeVar("Group", bound=NodeGroup)

_PRIMARY_URL = "shoal_single_shard.primary_url"
_STABLE_URL = "shoal_single_shard.stable_url"
IS_RERUN = pytest.StashKey[bool]()
"""Set on a test while exploring runs it again. Nobody reads the reports of those runs."""


class Pool(Generic[Group]):
    """The running servers, or clusters, by marker. Only the one for unmarked tests lasts the session."""

    def __init__(self, create: Callable[[Marker], Group], fixture: str, client_fixture: str) -> None:
        self.fixture = fixture
        self.client_fixture = client_fixture
        self.is_service = False
        """Whether --shoal-env or --shoal-port gives the application the group for unmarked tests."""
        self._create = create
        self._running: dict[Marker, Group] = {}
        self._current: Group | None = None
        """The group that matches the marker of the current test."""
        self._marker = Marker()
        self._is_cleared = False

    def get(self, marker: Marker, while_starting: Callable[[], None] = lambda: None) -> Group:
        """Return the server for a marker, and start it on first use."""
        if marker not in self._running:
            group = self._create(marker)
            start_while(group, while_starting)
            self._running[marker] = group
            self._current = group
            self._is_cleared = True
        return self._running[marker]

    @contextmanager
    def use(self, marker: Marker) -> Iterator[Group]:
        """Provide a fixture's server. One for a marker stops with the fixture."""
        yield self.get(marker, _preload_redis_py)
        if marker != Marker():
            self._running.pop(marker).stop()

    def begin_test(self, marker: Marker, fixtures: Collection[str]) -> None:
        """Reset before any fixture of the test runs, because a fixture may store data."""
        self._is_cleared = False
        self._marker = marker
        self._current = self._running.get(marker)
        has_second_server = self.is_service and marker != Marker()
        if has_second_server and configure_for_test(self.service, None, follow_clock=False):
            reset_between_tests(self.service)
        if (group := self._current) is None:
            return
        if not is_started(group):
            group.start()
        own = marker if self.is_service or self.fixture in fixtures else Marker()
        needs_reset = configure_for_test(group, own.snapshot, follow_clock=own.follow_clock)
        if needs_reset or self.client_fixture in fixtures:
            self.clear_once(group)

    @property
    def service(self) -> Group:
        group = self._running[Marker()]
        return group if is_started(group) else group.start()

    def unused_server(self, fixtures: Collection[str]) -> Group | None:
        """The test's server, unless the application or a client fixture uses it."""
        is_used = self.client_fixture in fixtures or (self.is_service and self._marker == Marker())
        return self._current if self.fixture in fixtures and not is_used else None

    def clear_once(self, group: Group) -> None:
        """Reset, unless this test has already done so."""
        if not self._is_cleared:
            configure_for_test(group, self._marker.snapshot, follow_clock=self._marker.follow_clock)
            reset_between_tests(group)
            self._is_cleared = True

    def report(self) -> str:
        group = self._current
        try:
            return group.report() if group is not None and is_started(group) else ""
        except (Exception, pytest.fail.Exception) as problem:  # the test's mocks are still active
            return f"The nodes cannot be described: {problem!r}"

    def stop(self) -> None:
        for group in self._running.values():
            group.stop()


class Servers:
    """A plugin of its own, registered on first use, so that its hooks cost other projects nothing."""

    def __init__(self, config: pytest.Config) -> None:
        self._directives = _parse_directives(config.getini("shoal_config"))
        # Before conftest.py loads, pytest has only its preliminary options.
        early = getattr(config.known_args_namespace, "shoal_emulate", None)
        if release := early or config.getoption("shoal_emulate", None):
            self._directives = {**self._directives, "emulate": release}
        self._has_tls_option = has_tls_option(config)
        self._port = 0
        self._shard_needs_proxy = False
        self.marker = Marker()
        """The marker of the current test."""
        self._environment = pytest.MonkeyPatch()
        self._variables: dict[str, str] = {}
        self._client: redis.RedisCluster | None = None
        self._client_key: object = None
        self._client_cleanup = ExitStack()
        self.standalone = Pool(self._new_server, "shoal_server", "_shoal_empty_server")
        self.clusters = Pool(self._new_cluster, "shoal_cluster", "shoal_redis_cluster")
        self.plain_clusters = Pool(
            partial(self._new_cluster, plain=True), "shoal_plain_cluster", "shoal_redis_plain"
        )
        self.single_shards: Pool[SingleShard] = Pool(
            self._new_single_shard, "shoal_single_shard", "shoal_redis_sentinel"
        )
        self._pools: list[Pool[Any]] = [
            self.standalone,
            self.clusters,
            self.plain_clusters,
            self.single_shards,
        ]
        for cleanup in (
            *(pool.stop for pool in self._pools),
            self._environment.undo,
            self._client_cleanup.close,
        ):
            config.add_cleanup(cleanup)

    def start_service(self, port: int, options: Collection[str]) -> None:
        """Start the server now, for tests that find it without a fixture."""
        self._port = port
        variables = [parse_variable(option, self.standalone.fixture) for option in options]
        self._shard_needs_proxy = any(each.source == _STABLE_URL for each in variables)
        try:
            if port:
                self._serve(self.standalone.fixture)
            for variable in variables:
                self._export(variable)
        except (Error, OSError, ValueError) as problem:
            raise pytest.UsageError(f"cannot start Shoal: {problem}") from problem

    def _export(self, variable: Variable) -> None:
        group, url = self._serve(variable.source)
        value = read_field(variable.field, group, url)
        self._variables[variable.name] = value
        self._environment.setenv(variable.name, value)

    def _serve(self, fixture: str) -> tuple[NodeGroup, str]:
        """Start a fixture's nodes for the application.

        Returns them, and the URL of the database that their client fixture uses.
        """
        pools = {pool.fixture: pool for pool in self._pools}
        pools[_PRIMARY_URL] = pools[_STABLE_URL] = self.single_shards
        if (pool := pools.get(fixture)) is None:
            raise pytest.UsageError(
                f"--shoal-env=NAME= takes one of {', '.join(pools)}, not {fixture};"
                f" it may end in one of .{', .'.join(FIELDS)}"
            )
        pool.is_service = True
        group = pool.get(Marker())
        if pool is self.single_shards:
            return group, group.stable_url(0) if fixture == _STABLE_URL else group.primary_url()
        if pool is self.plain_clusters:
            return group, group.stable_url()
        return group, group.url

    def restore_variables(self) -> None:
        """Undo another plugin's changes to the variables of --shoal-env, unless Django has read them."""
        if (django := sys.modules.get("django.conf")) and django.settings.configured:
            self._check_variables()
        for name, value in self._variables.items():
            self._environment.setenv(name, value)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self) -> None:
        self._check_variables()

    def _check_variables(self) -> None:
        """Stop before a test can flush another server."""
        for name, value in self._variables.items():
            if not means_same_server(value, os.environ.get(name, "")):
                raise pytest.UsageError(
                    f"{name} was changed after --shoal-env set it, so the tests would use another server;"
                    " remove the other setting from conftest.py, pytest-env or .env"
                )

    def cluster_client(self, cluster: Cluster) -> redis.RedisCluster:
        """Share a client until the nodes are replaced or a test closes it. A new one must run COMMAND."""
        key = [node.pid for node in cluster.nodes], self.marker.client
        if self._client is None or key != self._client_key or self._client.nodes_manager.default_node is None:
            self._client_cleanup.close()
            self._client = self._client_cleanup.enter_context(cluster.client(**self.marker.client))
            self._client_key = key
        return self._client

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        self.marker = read_marker(item)
        fixtures = getattr(item, "fixturenames", ())
        for pool in self._pools:
            pool.begin_test(self.marker.for_server() if pool is self.standalone else self.marker, fixtures)

    @pytest.hookimpl(wrapper=True, specname="pytest_runtest_call")
    def pytest_notice_missed_faults(self, item: pytest.Item) -> Generator[None, None, None]:
        """Check that a test's faults went to the server that its application uses."""
        fixtures = getattr(item, "fixturenames", ())
        others = {pool: group for pool in self._pools if (group := pool.unused_server(fixtures))}
        services = [pool.service for pool in self._pools if others and pool.is_service]
        with _recording(services) as commands:
            yield
            has_hit_a_service = any(map(is_manipulated, services))
        if any(commands) and not has_hit_a_service:
            for pool, group in others.items():
                if is_manipulated(group):
                    _report_missed_fault(item, pool.fixture, group, is_marked=pool.is_service)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.failed and not item.stash.get(IS_RERUN, False):
            fixtures = getattr(item, "fixturenames", ())
            for pool in self._pools:
                if (pool.fixture in fixtures or pool.is_service) and (text := pool.report()):
                    report.sections.append((pool.fixture.replace("_", " ").capitalize(), text))
        return report

    def _arguments(self, marker: Marker) -> dict[str, Any]:
        """Return the arguments that all kinds of server take.

        `marker` may be an equal marker of an earlier test, which pytest has cached.
        """
        return {
            "tls": self._has_tls_option if marker.tls is None else marker.tls,
            "password": marker.password,
            "config": {**self._directives, **marker.config},
            "snapshot": self.marker.snapshot,
            "follow_clock": self.marker.follow_clock,
        }

    def _new_server(self, marker: Marker) -> Server:
        port = self._port if marker == Marker() else 0
        return Server(port=port, **self._arguments(marker))

    def _new_cluster(self, marker: Marker, *, plain: bool = False) -> Cluster:
        if marker.witnesses:
            pytest.fail("witnesses= is only for shoal_single_shard", pytrace=False)
        return Cluster(
            primaries=marker.primaries,
            replicas=1 if marker.replicas is None else marker.replicas,
            plain=plain,
            durable=marker.durable,
            **self._arguments(marker),
        )

    def _new_single_shard(self, marker: Marker) -> SingleShard:
        return SingleShard(
            replicas=2 if marker.replicas is None else marker.replicas,
            witnesses=marker.witnesses,
            durable=marker.durable,
            plain=self._shard_needs_proxy,
            **self._arguments(marker),
        )


def _preload_redis_py() -> None:
    with suppress(ImportError):  # the tests may use another client
        import redis  # noqa: F401


def _parse_directives(lines: Iterable[str]) -> Config:
    directives: dict[str, list[str]] = {}
    for line in filter(str.strip, lines):
        try:
            name, *values = map(os.fsdecode, split_words(os.fsencode(line)))
        except UnbalancedQuotes:
            raise pytest.UsageError(f"shoal_config has unbalanced quotes: {line}") from None
        if name in directives:
            raise pytest.UsageError(
                f"shoal_config sets {name} twice; put such lines in a file and include it"
            )
        directives[name] = values
    return directives


@contextmanager
def _recording(services: Iterable[NodeGroup]) -> Iterator[list[list[tuple[str, ...]]]]:
    """Record the commands that each server gets within the block. That does not count as a fault."""
    with ExitStack() as blocks:
        lists = []
        for group in services:
            was_manipulated = is_manipulated(group)
            lists.append(blocks.enter_context(group.record()))
            for process in processes_of(group):
                process.is_manipulated = was_manipulated
        yield lists


def is_manipulated(group: NodeGroup) -> bool:
    """Whether the current test has injected a fault into this server, or moved its clock."""
    return any(process.is_manipulated for process in processes_of(group))


def _report_missed_fault(item: pytest.Item, fixture: str, group: NodeGroup, *, is_marked: bool) -> None:
    """Report a test that disturbs one server, while its application uses another.

    It fails only if no client can have met the fault. Otherwise it may use two servers on purpose.
    """
    remedy = (
        "Its marker starts another server; put directives in shoal_config instead."
        if is_marked
        else f"Use --shoal-env=NAME={fixture}."
    )
    text = f"The test acts on {fixture}, but its application uses the server of --shoal-env or --shoal-port."
    if not any(process.is_address_known for process in processes_of(group)):
        pytest.fail(f"{text} {remedy}", pytrace=False)
    item.warn(pytest.PytestWarning(f"{text} {remedy}"))
