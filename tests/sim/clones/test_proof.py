"""The two steps of the proof, with bad input at each end."""

from __future__ import annotations

import pytest

from shoal.node.server.state.context import MAX_WARNINGS, WARNING_MEMORY_MS
from shoal.node.server.state.link_proof import MAX_REPLY_BYTES, LinkProof
from tests.sim.nodes.cluster import Cluster
from tests.sim.single_shard.shard import Connection

pytestmark = pytest.mark.smoke

HEX = b"ab" * 32


@pytest.fixture
def cluster():
    return Cluster(0, (0,), cluster_secret=("s" * 16,))


def dialler(cluster):
    (node,) = cluster.nodes
    return LinkProof(node.server.context, node.view.myself)


def words(command):
    return command.split()[2::2]


def test_a_proof_counts_once_and_only_on_its_connection(cluster):
    proof, (first, second) = dialler(cluster), (Connection(cluster, cluster.nodes[0]) for _ in range(2))
    nonce = words(proof.send(b"held"))
    tag = words(b"".join(proof.receive(letter.encode()) for letter in f"+{first(*nonce)}\r\n"))
    second(*nonce)
    assert "not have the same cluster-secret" in second(*tag)
    assert proof.receive(f"+{first(*tag)}\r\n".encode()) == b"held"
    assert first(*tag) == "ERR syntax error"


@pytest.mark.parametrize("step", [("NONCE", "ab"), ("NONCE", b"\xff" * 64), ("TAG", HEX), ("OTHER", HEX)])
def test_a_malformed_step_is_an_error(cluster, step):
    assert Connection(cluster, cluster.nodes[0])("LINK-PROOF", *step) == "ERR syntax error"


@pytest.mark.parametrize(
    "replies",
    [[b"+OK\r\n"], [b"\n"], [b"x" * MAX_REPLY_BYTES], [b"-ERR max number\r\n"], [b"+%b\r\n" % HEX] * 2],
)
def test_a_listener_that_proves_nothing_gets_nothing(cluster, replies):
    proof = dialler(cluster)
    output = [proof.send(b"held"), *map(proof.receive, replies), proof.send(b"held")]
    assert proof.failure and b"held" not in b"".join(output)


def test_warnings_are_bounded_and_return_only_after_an_absence(cluster):
    context = cluster.nodes[0].server.context
    for pause_ms, lines in (
        (0, MAX_WARNINGS),
        *[(WARNING_MEMORY_MS, 0)] * 2,
        (WARNING_MEMORY_MS + 1, MAX_WARNINGS),
    ):
        context.keyspace.steady_ms += pause_ms
        context.effects.clear()
        for number in range(2 * MAX_WARNINGS):
            context.warn_once(str(number))
        assert len(context.effects) == lines
