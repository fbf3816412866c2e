"""FT.AGGREGATE in a cluster, where each shard answers in steps."""

from __future__ import annotations

from array import array

import pytest

from shoal.node.modules.search import aggregating, searching
from shoal.node.modules.search.query import progress
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.server.jobs.stepping import Stepping
from tests.modules.search.small_steps import use_small_steps
from tests.sim.durable.durable_shard import cut_replication, durable_cluster, send
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.shard_queries.commands import open_slot
from tests.sim.shard_queries.indexed_cluster import COUNT, CREATE, documents, filled
from tests.unit.server.client import World

SIZE = 200
NEAR = "PARAMS", 2, "p", array("f", [500, 500]).tobytes(), "DIALECT", 2
SUMS = "REDUCE COUNT 0 REDUCE AVG 1 @n REDUCE MIN 1 @n REDUCE STDDEV 1 @n"
QUERIES = [
    ("*", *stages.split())
    for stages in (
        f"FILTER @n%7 GROUPBY 1 @color {SUMS} SORTBY 1 @color",
        "APPLY split(format('%s,x',@color)) AS c GROUPBY 1 @c REDUCE SUM 1 @n SORTBY 1 @c",
        "GROUPBY 1 @color REDUCE QUANTILE 2 @n 0.5 REDUCE COUNT_DISTINCT 1 @n SORTBY 1 @color",
        "APPLY log(@n-50) AS x GROUPBY 0 REDUCE MAX 1 @n REDUCE SUM 1 @x",
        "FILTER @n>20 SORTBY 4 @color ASC @n DESC LIMIT 50 30 LOAD 1 @__key",
        "LOAD * SORTBY 2 @n DESC MAX 3",
        "SORTBY 1 @n APPLY 1/@n AS x FILTER @x<0.1 SORTBY 1 @x",
        "FILTER @n<30 LIMIT 0 0",
    )
] + [("*=>[KNN 5 @v $p AS d]", "LOAD", 1, "@n", "LIMIT", 1, 3, *NEAR)]
KEYS = "FT.AGGREGATE", "docs", "*", "LOAD", 1, "@__key"


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    use_small_steps(monkeypatch)


@pytest.fixture
def held(monkeypatch):
    """On the servers in this list, the query of `start` gets no slice after its first."""
    servers, run = [], Stepping.run

    def is_held(session):
        return session.server in servers and session.blocked.argv[-1] == b"NOSTOPWORDS"

    def run_another(stepping):
        for session in list(filter(is_held, stepping.sessions.values())):
            stepping.sessions[session.id] = stepping.sessions.pop(session.id)  # to the end of the line
        if not all(map(is_held, stepping.sessions.values())):
            run(stepping)

    monkeypatch.setattr(Stepping, "run", run_another)
    return servers


def unordered(reply):
    """The order of the fields in a row means nothing."""
    return [reply[0], *(dict(zip(row[::2], row[1::2], strict=True)) for row in reply[1:])]


def expected_replies():
    world = World()
    single = world.client()
    for command in (
        *documents(SIZE),
        CREATE,
        ("MULTI",),
        *(("FT.AGGREGATE", "docs", *each) for each in QUERIES),
    ):
        single(*command)
    return list(map(unordered, single("EXEC")))


def test_the_reply_is_that_of_a_single_node():
    cluster = filled(size=SIZE)
    cluster.ask(cluster.nodes[0], *CREATE)
    replies = cluster.ask_all(cluster.nodes[2], [("FT.AGGREGATE", "docs", *each) for each in QUERIES])
    assert list(map(unordered, replies)) == expected_replies()


@pytest.mark.parametrize("order", [(), ("SORTBY", 2, "@color", "DESC")])
def test_pages_neither_overlap_nor_leave_gaps(order):
    cluster = filled(size=60)
    cluster.ask(cluster.nodes[0], *CREATE)
    query, keys = ("FT.AGGREGATE", "docs", "*", "LOAD", 1, "@__key", *order, "LIMIT"), []
    for page in range(9):
        keys += [row[1] for row in cluster.ask(cluster.nodes[page % 3], *query, 7 * page, 7)[1:]]
    assert sorted(keys) == sorted(command[1] for command in documents(60))


def with_one_slot(replicas):
    cluster = Cluster(1, replicas)
    cluster.ask(cluster.nodes[0], *CREATE)
    cluster.ask_all(cluster.owner_of(0), list(documents(SIZE, tag_of(0))))
    return cluster, cluster.owner_of(0), sorted(command[1] for command in documents(SIZE, tag_of(0)))


def start(cluster, node, shard, held, timeout_ms=30_000, query=KEYS):
    """Return the client and the list that gets its reply, once the shard is held amid its steps."""
    client, replies = cluster.connect(node), []
    held.append(shard.server)
    client.exchange([(*query, "TIMEOUT", timeout_ms, "NOSTOPWORDS")], replies.extend, timeout_ms=60_000)
    cluster.run_until(lambda: shard.server.stepping.sessions, "the shard runs the query")
    return client, replies


@pytest.fixture
def long_search(monkeypatch):
    for name, value in (("ATTEMPT_NS", -1), ("FIRST_BATCH", 1), ("MAX_BATCH", 1)):
        monkeypatch.setattr(progress, name, value)
    monkeypatch.setattr(searching, "FIRST_BATCH", SIZE - 1)
    return "FT.SEARCH", "docs", "*", "NOCONTENT", "SORTBY", "color", "LIMIT", 0, SIZE - 2


def test_a_paused_shard_does_not_answer_from_another_index_of_that_name(held, long_search):
    cluster, shard, _ = with_one_slot((0, 0))
    asked = next(node for node in cluster.nodes if node is not shard)
    _, replies = start(cluster, asked, shard, held, query=long_search)
    cluster.ask(asked, "FT.DROPINDEX", "docs")
    cluster.ask(asked, "FT.CREATE", "docs", "PREFIX", 1, "other:", "SCHEMA", "color", "NUMERIC")
    held.clear()
    cluster.run_until(lambda: replies, "the reply arrives")
    assert str(replies[0]) == "docs: no such index"


@pytest.mark.parametrize("is_search", [False, True])
@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_document_that_moves_during_the_steps_counts_once(held, is_atomic, is_search, long_search):
    cluster, source, keys = with_one_slot((0, 0))
    target = next(node for node in cluster.nodes if node is not source)
    _, replies = start(cluster, target, source, held, query=long_search if is_search else KEYS)
    if is_atomic:
        cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    else:
        open_slot(cluster, 0, source, target)
        cluster.ask(source, "MIGRATE", *target.address, "", 0, 1000, "KEYS", *keys[::2])
    cluster.run_until(lambda: len(source.server.keyspace) < SIZE, "the documents leave")
    assert source.server.stepping.sessions
    held.clear()
    cluster.run_until(lambda: replies, "the reply arrives")
    count, *rows = replies[0]
    if is_search:
        assert count == SIZE and len(set(rows)) == SIZE - 2 and rows == cluster.ask(target, *long_search)[1:]
    else:
        assert count == SIZE and sorted(row[1] for row in rows) == keys


def test_the_cursor_of_a_single_shard_follows_documents_to_a_new_one():
    cluster, first, keys = with_one_slot((0,))
    page, cursor = cluster.ask(first, *KEYS, "WITHCURSOR", "COUNT", 10)
    new = cluster.add_node("10.0.9.9")
    cluster.ask(new, "CLUSTER", "MEET", *first.address)
    cluster.run_until(lambda: all(len(node.view.nodes) == 2 for node in cluster.nodes), "the nodes meet")
    cluster.run_until(cluster.is_settled, "the cluster is up")
    cluster.ask(first, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", new.id)
    cluster.run_until(lambda: not len(first.server.keyspace), "the documents leave")
    assert sorted(key for _, key in page[1:] + read_on(cluster, first, cursor)[1]) == keys


def read_on(cluster, node, cursor):
    rows = []
    while cursor:
        page, cursor = cluster.ask(node, "FT.CURSOR", "READ", "docs", cursor)
        rows += page[1:]
    return page[0], rows


@pytest.mark.parametrize(
    ("stages", "count", "total"), [("", SIZE, SIZE), ("FILTER @n<50", 50, 50), ("LIMIT 20 150", 150, SIZE)]
)
def test_a_cursor_fetches_rows_from_the_shards_as_its_pages_need_them(monkeypatch, stages, count, total):
    monkeypatch.setattr(aggregating, "ROUND_UNITS", 1)
    monkeypatch.setattr(aggregating, "KEYS_PER_ROUND", 30)
    cluster = filled(size=SIZE)
    cluster.ask(node := cluster.nodes[0], *CREATE)
    page, cursor = cluster.ask(node, *KEYS, "LOAD", 1, "@color", *stages.split(), "WITHCURSOR", "COUNT", 2)
    assert page[0] >= total and sum(each.server.keyspace.hits for each in cluster.nodes) < SIZE // 2
    last_count, rows = read_on(cluster, node, cursor)
    keys = [row[1] for row in page[1:] + rows]
    assert (len(keys), len(set(keys)), last_count) == (count, count, total)
    assert not any(each.server.keyspace.module_data[Catalog].held_bytes() for each in cluster.nodes)


@pytest.mark.parametrize("fails", [False, True], ids=["migration", "failover"])
def test_a_cursor_follows_documents_that_move_between_its_pages(monkeypatch, fails):
    monkeypatch.setattr(aggregating, "ROUND_UNITS", 1000)
    cluster, shard, keys = with_one_slot((1, 0, 0))
    other = next(node for node in cluster.nodes if node is not shard and node.server.is_primary)
    page, cursor = cluster.ask(other, *KEYS, "LOAD", 1, "@color", "WITHCURSOR", "COUNT", 5)
    assert page[0] == SIZE > shard.server.keyspace.hits
    if fails:
        cluster.run(100)
        shard.kill()
        cluster.run_until(lambda: not other.view.nodes[shard.id].slot_count, "the replica takes over")
    else:
        cluster.ask(shard, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", other.id)
    assert sorted(row[1] for row in page[1:] + read_on(cluster, other, cursor)[1]) == keys


def test_a_query_without_a_timeout_outlasts_the_node_timeout(held):
    cluster, shard, keys = with_one_slot((0, 0))
    _, replies = start(cluster, shard, shard, held, timeout_ms=0)
    cluster.run(max(shard.server.config.cluster_node_timeout, 2000) + 1000)
    held.clear()
    cluster.run_until(lambda: replies, "the reply arrives")
    assert sorted(row[1] for row in replies[0][1:]) == keys


def test_other_queries_pass_a_long_one_which_ends_when_its_client_leaves(held):
    cluster, shard, _ = with_one_slot((0, 0))
    other = next(node for node in cluster.nodes if node is not shard)
    client, _ = start(cluster, other, shard, held)
    assert cluster.ask(other, *COUNT) == cluster.ask(other, "FT.AGGREGATE", *COUNT[1:]) == [SIZE]
    client.socket.close()
    cluster.run_until(lambda: not shard.server.stepping.sessions, "the shard stops")
    assert not any(node.server.keyspace.module_data[Catalog].held_bytes() for node in cluster.nodes)


def test_a_failover_during_the_steps_repeats_the_part(held):
    cluster, shard, keys = with_one_slot((1, 0, 0))
    cluster.run(100)
    _, replies = start(cluster, cluster.nodes[-1], shard, held)
    shard.kill()
    cluster.run_until(lambda: replies, "the reply arrives")
    assert sorted(row[1] for row in replies[0][1:]) == keys


def test_in_durable_mode_a_query_in_steps_shows_no_unconfirmed_write(held):
    cluster, primary, replica = durable_cluster(1, others=(1,))
    cluster.ask(primary, *CREATE)
    cluster.ask_all(primary, list(documents(SIZE, tag_of(0))))
    _, replies = start(cluster, primary, primary, held)
    cut_replication(cluster, primary, replica)
    send(cluster, primary, ("DEL", list(documents(SIZE, tag_of(0)))[-1][1]))
    held.clear()
    cluster.run_until(lambda: not primary.server.stepping.sessions, "the query ends", every_ms=1)
    cluster.run(20)
    assert not replies
    cluster.network.heal()
    cluster.run_until(lambda: replies, "the reply arrives")
    assert replies[0][0] == SIZE - 1
