"""Which differences between nodes are reported, and which directives a new node may take."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from shoal.cli.diagnosis.settings import announcing_loopback, loopback_addresses, wildcard_addresses
from shoal.cli.network.addresses import Address
from shoal.cli.settings.defaults import DEFAULTS
from shoal.cli.settings.differences import Comparison
from shoal.cli.settings.directives import is_shared, may_show
from shoal.cli.settings.reading import Settings, read_settings
from shoal.cli.settings.users import User
from shoal.cli.topology.views import LiveNode, parse_cluster_nodes
from shoal.node.modules.search import stemmers
from shoal.node.server.config.config import DIRECTIVES, Config
from tests.modules.search.support import Searcher

CATALOG = {b"all": frozenset({b"get", b"set", b"config|get", b"config|set"}), b"read": frozenset({b"get"})}


def two_shards(*changes: dict[str, str], host: str = "127.0.0.1") -> Comparison:
    """A primary, its replica, another primary and its replica, with these changes to the defaults."""
    nodes, settings = [], {}
    for index, change in enumerate(changes):
        role = f"slave {index - 1:040}" if index % 2 else "master -"
        (line,) = parse_cluster_nodes(f"{index:040} {host}:{7000 + index} myself,{role} 0 0 0 connected")
        nodes.append(LiveNode(line, Address(host, line.port), 0, (line,)))
        directives = {name: value.encode() for name, value in (DEFAULTS | change).items()}
        settings[line.id] = Settings(nodes[-1].address, directives=directives)
    return Comparison(nodes, settings, {})


AOF, SMALL, LARGE = {"appendonly": "yes"}, {"maxmemory": "1"}, {"maxmemory": "2"}
WHOLE = {"cluster-whole-databases": "yes", "cluster-databases": "16"}


@pytest.mark.parametrize(
    ("changes", "subjects"),
    [
        ((AOF, AOF, {}, {}), ["appendonly"]),
        ((AOF, {}, AOF, AOF), ["appendonly"]),
        (({}, AOF, {}, {}), []),
        ((AOF, {"replica-priority": "0"}, AOF, {"cluster-replica-no-failover": "yes"}), []),
        (({"appendfsync": "always"}, {}, {}, {}), []),
        ((AOF | {"appendfsync": "always"}, AOF, AOF, AOF), ["appendfsync"]),
        (({"save": "60 10000 300 100 3600 1"}, {}, {}, {}), []),
        (({}, {"save": ""}, {}, {}), ["save"]),
        ((SMALL, SMALL, LARGE, LARGE), []),
        ((SMALL, SMALL, {}, {}), ["maxmemory"]),
        ((LARGE, SMALL, LARGE, LARGE), ["maxmemory"]),
        ((WHOLE, WHOLE, WHOLE, WHOLE), []),
        ((WHOLE, WHOLE, WHOLE, WHOLE | {"cluster-databases": "4"}), ["cluster-databases"]),
        ((WHOLE, WHOLE, {}, {}), ["cluster-whole-databases", "cluster-databases"]),
        (({"cluster-databases": "1"}, {}, {}, {}), []),
    ],
)
def test_only_differences_that_put_data_at_risk_are_reported(changes, subjects):
    assert [each.subject for each in two_shards(*changes).differences()] == subjects


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("on #1 #2 ~a ~b +@all", "on sanitize-payload #2 #1 ~b ~a resetchannels +@all", True),
        ("on -@all +@read +set", "on +@all -config", True),
        ("on -@all (~a) +get) (~b +set)", "on -@all (~b +set) (~a) +@read)", True),
        ("on #1 +@all", "on #2 +@all", False),
        ("on +@all", "off +@all", False),
        ("on +@all", "on +@all -config|set", False),
        ("on +@all", "on +@all -json.get", False),
        ("on -@all (~a +get)", "on -@all (%R~a +get)", False),
    ],
)
def test_users_are_compared_by_what_they_may_do(first, second, is_same):
    one, other = (User.parse(f"user (a {rules}".encode()).meaning(CATALOG) for rules in (first, second))
    assert (one == other) == is_same


@pytest.mark.parametrize(
    ("host", "bind", "warns"),
    [("127.0.0.1", "* -::*", 1), ("::1", "0.0.0.0", 1), ("127.0.0.1", "127.0.0.1", 0), ("10.0.0.1", "*", 0)],
)
def test_a_loopback_address_is_a_risk_if_the_node_listens_on_all(host, bind, warns):
    nodes = announcing_loopback(two_shards({"bind": bind}, host=host))
    assert len(list(loopback_addresses(nodes))) == warns


@pytest.mark.parametrize(
    ("host", "client_ip", "endpoint", "external_port", "warns"),
    [
        ("0.0.0.0", "", "ip", "0", 1),
        ("10.0.0.1", "0.0.0.0", "hostname", "6390", 1),
        ("10.0.0.1", "192.0.2.7", "hostname", "6390", 0),
        ("0.0.0.0", "0.0.0.0", "hostname", "0", 0),
        ("0.0.0.0", "0.0.0.0", "unknown-endpoint", "6390", 0),
    ],
)
def test_a_wildcard_is_a_risk_if_redirects_name_it(host, client_ip, endpoint, external_port, warns):
    directives = {
        "cluster-announce-client-ipv4": client_ip,
        "cluster-preferred-endpoint-type": endpoint,
        "cluster-external-port": external_port,
    }
    cluster = two_shards(directives, host=host)
    assert len(list(wildcard_addresses(cluster.nodes, cluster.settings))) == warns


def test_the_tool_knows_the_defaults_of_the_server():
    assert {name: Config().shown(name) for name in DEFAULTS} == DEFAULTS
    assert all(is_shared(name) and DIRECTIVES[name].mutable for name in DEFAULTS)


def test_no_alias_is_copied_and_no_secret_is_shown():
    """Other tests may have added the directives of plug-ins."""
    built_in = {attribute for group in Config.__bases__ for attribute in vars(group)}
    for name, directive in DIRECTIVES.items():
        if directive.attribute not in built_in:
            continue
        assert name == directive.name or directive.hidden or not is_shared(name), name
        assert not (directive.sensitive and may_show(name)) or name == "masteruser", name


def test_shared_state_changes_the_advice_only_if_all_nodes_have_it():
    sharing, policy = {"cluster-shared-state": "yes"}, {"maxmemory-policy": "allkeys-lru"}
    (difference,) = two_shards(sharing | policy, sharing, sharing, sharing).differences()
    assert "CLUSTER CONFIG-SET" in difference.advice
    partly, difference = two_shards(sharing | policy, sharing, sharing, {}).differences()
    assert partly.subject == "cluster-shared-state" and "no on 127.0.0.1:7003" in str(partly)
    assert "CONFIG SET to all nodes" in difference.advice


def test_stemmers_are_compared_once_there_is_an_index(monkeypatch):
    server, nodes = Searcher(), two_shards({}, {}, {}).nodes

    async def call_many(commands):
        return [server(*command) if command[0] == "INFO" else [] for command in commands]

    def differences(*releases):
        settings = {}
        for node, release in zip(nodes, releases, strict=True):
            monkeypatch.setattr(stemmers, "release", release.strip)
            settings[node.id] = trio.run(
                read_settings, SimpleNamespace(address=node.address, call_many=call_many)
            )
        return Comparison(nodes, settings, {}).differences()

    assert not differences("2.2", "3.1", "3.1")
    server.run("FT.CREATE i SCHEMA t TEXT")
    assert not differences("", "3.1", "3.1")
    assert not differences("3.1.0", "3.1.1", "3.1.1")
    (difference,) = differences("2.2", "3.1", "3.1")
    assert "2.2 on 127.0.0.1:7000." in str(difference)
