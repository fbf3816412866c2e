"""The servers of one pytest process. Under xdist, each worker has its own."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Generic, TypeVar

import pytest

from shoal.cli.embedded import Cluster, Error, Server, SingleShard
from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.group import NodeGroup, is_disturbed, is_started, start_while
from shoal.cli.pytest_plugin.marker import Marker, read_marker
from shoal.node.resp.inline import UnbalancedQuotes, split_words

if TYPE_CHECKING:
    import redis

Group = TypeVar("Group", bound=NodeGroup)


class Pool(Generic[Group]):
    """The running servers, or clusters, by marker. Only the one for unmarked tests lasts the session."""

    def __init__(self, create: Callable[[Marker], Group]) -> None:
        self._create = create
        self._running: dict[Marker, Group] = {}
        self._current: Group | None = None
        """The one that matches the marker of the current test."""
        self._is_cleared = False

    def get(self, marker: Marker, meanwhile: Callable[[], None] = lambda: None) -> Group:
        if marker not in self._running:
            group = self._create(marker)
            start_while(group, meanwhile)
            self._running[marker] = self._current = group
            self._is_cleared = True
        return self._running[marker]

    @contextmanager
    def use(self, marker: Marker) -> Iterator[Group]:
        yield self.get(marker, _preload_redis_py)
        if marker != Marker():
            self._running.pop(marker).stop()

    def begin_test(self, marker: Marker, *, must_be_empty: bool) -> None:
        """Reset before any fixture of the test runs, because a fixture may store data."""
        self._is_cleared = False
        group = self._current = self._running.get(marker)
        if group is None:
            return
        if not is_started(group):
            group.start()
        if must_be_empty or is_disturbed(group):
            self.clear_once(group)

    def clear_once(self, group: Group) -> None:
        """Reset, unless this test has already done so."""
        if not self._is_cleared:
            group.reset()
            self._is_cleared = True

    def report(self) -> str:
        group = self._current
        return group.report() if group is not None and is_started(group) else ""

    def stop(self) -> None:
        for group in self._running.values():
            group.stop()


class Servers:
    """A plugin of its own, registered on first use, so that its hooks cost other projects nothing."""

    def __init__(self, config: pytest.Config) -> None:
        self._directives = _parse_directives(config.getini("shoal_config"))
        self._port = 0
        self._is_service = False
        self._environment = pytest.MonkeyPatch()
        self._variables: dict[str, str] = {}
        self._client: redis.RedisCluster | None = None
        self._client_pids: list[int | None] = []
        self._client_cleanup = ExitStack()
        self.standalone = Pool(self._new_server)
        self.clusters = Pool(self._new_cluster)
        self.plain_clusters = Pool(partial(self._new_cluster, plain=True))
        self.single_shards = Pool(self._new_single_shard)
        for cleanup in (
            self.standalone.stop,
            self.clusters.stop,
            self.plain_clusters.stop,
            self.single_shards.stop,
            self._environment.undo,
            self._client_cleanup.close,
        ):
            config.add_cleanup(cleanup)

    def start_service(self, port: int, variables: Iterable[str]) -> None:
        """Start the server now, for tests that find it without a fixture."""
        self._port, self._is_service = port, True
        try:
            url = self.standalone.get(Marker()).url
            for name in variables:
                self._environment.setenv(name, url)
                self._variables[name] = url
        except (Error, OSError, ValueError) as problem:
            raise pytest.UsageError(f"cannot start Shoal: {problem}") from problem

    def restore_variables(self) -> None:
        """Undo another plugin's changes to the variables of --shoal-env, unless Django has read them."""
        if (django := sys.modules.get("django.conf")) and django.settings.configured:
            self._check_variables()
        for name, url in self._variables.items():
            self._environment.setenv(name, url)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self) -> None:
        self._check_variables()

    def _check_variables(self) -> None:
        """Stop before a test can flush another server. Another database or scheme is harmless."""
        for name in self._variables:
            if not re.search(rf":{self.standalone.get(Marker()).port}\b", os.environ.get(name, "")):
                raise pytest.UsageError(
                    f"{name} was changed after --shoal-env set it, so the tests would use another server;"
                    " remove the other setting from conftest.py, pytest-env or .env"
                )

    def cluster_client(self, cluster: Cluster) -> redis.RedisCluster:
        """Share a client until the nodes are replaced or a test closes it. A new one must run COMMAND."""
        pids = [node.pid for node in cluster.nodes]
        if (
            self._client is None
            or pids != self._client_pids
            or self._client.nodes_manager.default_node is None
        ):
            self._client_cleanup.close()
            self._client, self._client_pids = self._client_cleanup.enter_context(cluster.client()), pids
        return self._client

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        marker, fixtures = read_marker(item), getattr(item, "fixturenames", ())
        self.standalone.begin_test(marker.for_server(), must_be_empty="_shoal_empty_server" in fixtures)
        self.clusters.begin_test(marker, must_be_empty="shoal_redis_cluster" in fixtures)
        self.plain_clusters.begin_test(marker, must_be_empty="shoal_redis_plain" in fixtures)
        self.single_shards.begin_test(marker, must_be_empty="shoal_redis_sentinel" in fixtures)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.failed:
            fixtures = getattr(item, "fixturenames", ())
            if ("shoal_server" in fixtures or self._is_service) and (text := self.standalone.report()):
                report.sections.append(("Shoal server", text))
            if "shoal_cluster" in fixtures and (text := self.clusters.report()):
                report.sections.append(("Shoal cluster", text))
            if "shoal_plain_cluster" in fixtures and (text := self.plain_clusters.report()):
                report.sections.append(("Shoal plain cluster", text))
            if "shoal_single_shard" in fixtures and (text := self.single_shards.report()):
                report.sections.append(("Shoal single shard", text))
        return report

    def _new_server(self, marker: Marker) -> Server:
        port = self._port if marker == Marker() else 0
        return Server(port=port, password=marker.password, config={**self._directives, **marker.config})

    def _new_cluster(self, marker: Marker, *, plain: bool = False) -> Cluster:
        if marker.witnesses or marker.durable:
            pytest.fail("witnesses= and durable= are only for shoal_single_shard", pytrace=False)
        return Cluster(
            primaries=marker.primaries,
            replicas=1 if marker.replicas is None else marker.replicas,
            plain=plain,
            password=marker.password,
            config={**self._directives, **marker.config},
        )

    def _new_single_shard(self, marker: Marker) -> SingleShard:
        return SingleShard(
            replicas=2 if marker.replicas is None else marker.replicas,
            witnesses=marker.witnesses,
            durable=marker.durable,
            password=marker.password,
            config={**self._directives, **marker.config},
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
