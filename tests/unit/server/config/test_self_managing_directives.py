"""`cluster-seeds` and `cluster-layout`: their syntax, and what they need."""

from typing import Any

import pytest

from shoal.cluster.settings import ClusterSettings, Layout, Seed
from shoal.node.server.cluster.settings import apply_config
from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import check_combinations
from shoal.node.server.config.directive_types import DirectiveError

SECRET = ("0123456789abcdef",)


def test_seeds_may_have_the_commas_that_the_tool_prints() -> None:
    config = Config()
    config.read("cluster-seeds", ["a:1,b:2,", "c:3"])
    assert config.shown("cluster-seeds") == "a:1 b:2 c:3"


def test_the_directives_reach_the_state_machine() -> None:
    config = Config()
    config.read("cluster-seeds", ["shoal:6379", "[::1]:7000 10.0.0.1:60000@17000"])
    config.read("cluster-layout", ["3", "1"])
    settings = apply_config(config, ClusterSettings())
    assert settings.seeds == (Seed("shoal", 16379), Seed("::1", 17000), Seed("10.0.0.1", 17000))
    assert settings.layout == Layout(3, 1)
    assert settings.replicas_vote
    assert config.shown("cluster-layout") == "3 1"


@pytest.mark.parametrize(
    ("name", "args", "reason"),
    [
        ("cluster-seeds", ["shoal"], "must be HOST:PORT"),
        ("cluster-seeds", ["::1:7000"], "must be HOST:PORT"),
        ("cluster-seeds", ["a:1,b"], "must be HOST:PORT"),
        ("cluster-seeds", ["shoal:0"], "between 1 and 65535"),
        ("cluster-seeds", ["shoal:60000"], "between 1 and 65535"),
        ("cluster-layout", ["3"], "two numbers"),
        ("cluster-layout", ["3", "-1"], "two numbers"),
        ("cluster-layout", ["0", "1"], "at least 1 shard"),
        ("cluster-layout", ["126", "1"], "at most 250 nodes"),
    ],
)
def test_a_bad_value_is_refused(name: str, args: list[str], reason: str) -> None:
    with pytest.raises(DirectiveError, match=reason):
        Config().read(name, args)


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"cluster_seeds": ("a:1",)}, "cluster-seeds needs cluster-secret"),
        ({"cluster_layout": Layout(3, 1)}, "cluster-layout needs cluster-secret"),
        ({"cluster_layout": Layout(3, 1), "cluster_enabled": False}, "needs cluster-enabled yes"),
        (
            {"cluster_layout": Layout(2, 1), "cluster_secret": SECRET, "cluster_single_shard": True},
            "cluster-single-shard needs a cluster-layout of 1 shard",
        ),
    ],
)
def test_a_node_does_not_start_without_what_the_directives_need(values: dict[str, Any], reason: str) -> None:
    with pytest.raises(DirectiveError, match=reason):
        check_combinations(Config(**{"cluster_enabled": True, **values}))
