"""The options that explore lost replies and check for a cluster. Their code loads only if they are used."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter

_EXPLORER = "shoal-explorer"


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("shoal")
    group.addoption(
        "--shoal-explore",
        action="store_true",
        help="run each passing test again for each of its writes, with that one reply lost",
    )
    group.addoption("--shoal-repeat", metavar="ID", help="repeat one run from the report of --shoal-explore")
    group.addoption(
        "--shoal-check-cluster",
        action="store_true",
        help="list the commands to a standalone server that a cluster would refuse",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "shoal_explore(max_replies): run this test as with --shoal-explore")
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


def pytest_terminal_summary(terminalreporter: TerminalReporter, config: pytest.Config) -> None:
    stats = terminalreporter.stats
    reports = [
        each
        for kind in ("failed", "passed")
        for each in stats.get(kind, ())
        if hasattr(each, "shoal_explore")
    ]
    if reports or (config.getoption("shoal_explore") and not config.getoption("shoal_repeat")):
        from shoal.cli.pytest_plugin.explore import summarize

        summarize(terminalreporter, reports)
