"""Directives: valid values, error messages, hooks and rollback."""

import pytest

from shoal.cluster.settings import ClusterSettings
from shoal.node.server.cluster.settings import apply_config
from shoal.node.server.config.config import DIRECTIVES, ChangeError, Config
from shoal.node.server.config.directive_types import DirectiveError


@pytest.mark.parametrize(
    ("name", "args", "shown"),
    [
        ("maxmemory", ["64mb"], "67108864"),
        ("maxmemory", ["64m"], "64000000"),
        ("maxmemory", [""], "0"),
        ("maxmemory-clients", ["5%"], "5%"),
        ("maxmemory-clients", ["1gb"], "1073741824"),
        ("unixsocketperm", ["700"], "700"),
        ("loglevel", ["Warning"], "warning"),
        ("save", ["900", "1", "300", "10"], "900 1 300 10"),
        ("save", [""], ""),
        (
            "client-output-buffer-limit",
            ["replica", "512mb", "128mb", "60"],
            "normal 0 0 0 slave 536870912 134217728 60 pubsub 33554432 8388608 60",
        ),
        ("oom-score-adj-values", ["1", "-2", "3"], "1 -2 3"),
        ("notify-keyspace-events", ["KEA"], "AKE"),
        ("notify-keyspace-events", ["Kx$"], "$xK"),
        ("shutdown-on-sigint", ["nosave", "force", "now"], "nosave now force"),
        ("shutdown-on-sigterm", ["default"], "default"),
        ("latency-tracking-info-percentiles", ["50", "99.5"], "50 99.5"),
        ("replicaof", ["127.0.0.1", "6380"], "127.0.0.1 6380"),
        ("slaveof", ["no", "one"], ""),
        ("bind", ["10.0.0.1", "-::1"], "10.0.0.1 -::1"),
    ],
)
def test_a_value_is_shown_in_its_canonical_form(name: str, args: list[str], shown: str) -> None:
    config = Config()
    config.read(name, args)
    assert config.shown(name) == shown


@pytest.mark.parametrize(
    ("name", "args", "reason"),
    [
        ("appendonly", ["maybe"], "argument must be 'yes' or 'no'"),
        ("maxmemory", ["64xb"], "argument must be a memory value"),
        ("maxmemory", ["-1"], "argument must be a memory value"),
        ("maxmemory-clients", ["200%"], "percentage argument must be less or equal to 100"),
        ("maxmemory-clients", ["x"], "argument must be a memory or percent value"),
        ("port", ["70000"], "argument must be between 0 and 65535 inclusive"),
        ("port", ["--bla"], "argument couldn't be parsed into an integer"),
        ("unixsocketperm", ["888"], "argument couldn't be parsed as an octal number"),
        ("unixsocketperm", ["1777"], "argument must be between 0 and 777 inclusive"),
        ("appendfsync", ["often"], "argument(s) must be one of the following: everysec, always, no"),
        ("save", ["900"], "Invalid save parameters"),
        ("save", ["0", "1"], "Invalid save parameters"),
        ("dbfilename", ["a/b"], "dbfilename can't be a path, just a filename"),
        ("appendfilename", [""], "appendfilename can't be empty"),
        ("notify-keyspace-events", ["KQ"], "Invalid event class character. Use 'Ag$lshzxeKEtmdnaSTIV'."),
        (
            "shutdown-on-sigint",
            ["save", "nosave"],
            "shutdown options SAVE and NOSAVE can't be used simultaneously",
        ),
        ("replicaof", ["localhost", "abc"], "Invalid master port"),
        ("replicaof", ["localhost"], "wrong number of arguments"),
        (
            "cluster-announce-hostname",
            ["a b"],
            "Hostnames may only contain alphanumeric characters, hyphens or dots",
        ),
    ],
)
def test_a_bad_value_is_refused_with_the_redis_error_text(name: str, args: list[str], reason: str) -> None:
    with pytest.raises(DirectiveError) as refusal:
        Config().read(name, args)
    assert str(refusal.value) == reason


def test_both_names_of_a_directive_are_one_attribute() -> None:
    config = Config()
    config.read("slave-read-only", ["no"])
    assert config.replica_read_only is False
    assert config.shown("replica-read-only") == config.shown("slave-read-only") == "no"


def test_every_directive_reads_back_what_it_shows() -> None:
    config = Config()
    for name, directive in DIRECTIVES.items():
        if name in ("replicaof", "slaveof"):
            continue
        shown = config.shown(name)
        args = shown.split(" ") if directive.is_variadic else [shown]
        config.read(name, args)
        assert config.shown(name) == shown, name


def test_a_change_is_all_or_nothing() -> None:
    config = Config()
    with pytest.raises(ChangeError) as refusal:
        config.change([("maxmemory", ["1mb"]), ("port", ["none"])])
    assert refusal.value.name == "port"
    assert config.maxmemory == 0


def test_a_failing_hook_rolls_back_the_change_and_reruns_earlier_hooks() -> None:
    config = Config()
    applied: list[int] = []

    def refuse() -> None:
        raise DirectiveError("Unable to listen on this port. Check server logs.")

    config.on_change(["maxclients"], lambda: applied.append(config.maxclients))
    config.on_change(["port"], refuse)
    with pytest.raises(ChangeError) as refusal:
        config.change([("maxclients", ["5"]), ("port", ["7001"])])
    assert (refusal.value.name, config.port, config.maxclients) == ("port", 6379, 10000)
    assert applied == [5, 10000]


def test_a_hook_that_fails_in_the_rollback_is_reported_and_the_others_still_run() -> None:
    config = Config()
    applied: list[int] = []

    def refuse_old_port() -> None:
        if config.port == 6379:
            raise DirectiveError("the port is taken")

    def refuse() -> None:
        raise DirectiveError("too many")

    config.on_change(["port"], refuse_old_port)
    config.on_change(["port"], lambda: applied.append(config.port))
    config.on_change(["maxclients"], refuse)
    with pytest.raises(ChangeError) as refusal:
        config.change([("port", ["7001"]), ("maxclients", ["5"])])
    assert refusal.value.name == "maxclients"
    assert refusal.value.reason == "too many; failed to restore the old configuration: the port is taken"
    assert applied == [7001, 6379]


def test_a_hook_runs_once_for_all_its_directives_and_not_for_an_unchanged_value() -> None:
    config = Config()
    calls: list[str] = []
    config.on_change(["tls-port", "slave-priority"], lambda: calls.append("called"))
    config.change([("tls-port", ["7001"]), ("replica-priority", ["5"])])
    config.change([("tls-port", ["7001"])])
    assert calls == ["called"]


def test_cluster_directives_and_their_fields_have_the_same_defaults() -> None:
    assert apply_config(Config(), ClusterSettings()) == ClusterSettings(tcp_port=6379, bus_port=16379)
