"""FT.DROPINDEX DD on an index that is too large for one step."""

from __future__ import annotations

import hiredis
import pytest

from shoal.node.modules.search.index import freeing
from shoal.node.modules.search.schema import dropping
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.resp.writer import encode_command
from shoal.type_kit.nodes import rest_of
from tests.modules.search.support import Searcher

COUNT = 400


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setattr(dropping, "MAX_KEYS_PER_STEP", 10)
    node = Searcher()
    node.run("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT")
    for number in range(COUNT):
        node("HSET", f"d:{number}", "t", f"tea number{number}")
    yield node
    node.check()


def begin(node, *first):
    """Return the client that waits for the drop, after some of its steps."""
    client = node.server.connect("127.0.0.1:50002", "127.0.0.1:6379")
    for line in (*first, "FT.DROPINDEX i DD"):
        client.out.clear()
        node.server.receive(client, encode_command(line.encode().split()))
    node.turn()
    node.turn()
    assert not client.out and not node("FT._LIST") and node("DBSIZE") > COUNT / 2
    return client


def finish(node):
    for _ in range(COUNT // 5):
        node.turn()
    assert not node.keyspace.module_data[Catalog].drops
    return sorted(node("KEYS", "*"))


def test_documents_that_are_written_meanwhile_stay_on_all_copies(node):
    replica, from_aof = Searcher(2), Searcher(3)
    catch_up = replica.follow(node)
    catch_up()
    from_aof.load_snapshot(rest_of(node.start_snapshot()))
    node.start_aof()
    client = begin(node)
    for line in ("HSET d:0 t new", "DEL d:1", "SET d:1 text", "HSET d:new t tea", "RENAME d:2 d:3"):
        node.run(line)
    node.run("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT")
    assert finish(node) == [b"d:0", b"d:1", b"d:3", b"d:new"]
    assert b"".join(client.out) == b"+OK\r\n" and sorted(node.keys("*")) == ["d:0", "d:3", "d:new"]
    from_aof.load_aof(node.take_aof())
    catch_up()
    for copy in (replica, from_aof):
        assert copy("DEBUG", "DIGEST") == node("DEBUG", "DIGEST")
        assert not copy.keyspace.module_data[Catalog].drops


def test_a_promoted_replica_and_a_restarted_node_finish_the_drop(node):
    replica, from_aof = Searcher(2), Searcher(3)
    catch_up = replica.follow(node)
    catch_up()
    from_aof.load_snapshot(rest_of(node.start_snapshot()))
    node.start_aof()
    begin(node)
    node.run("HSET d:0 t new")
    from_aof.load_aof(node.take_aof())
    catch_up()
    assert replica("DBSIZE") > 1 and from_aof("DBSIZE") > 1
    replica.run("REPLICAOF NO ONE")
    assert finish(replica) == finish(from_aof) == [b"d:0"]


def test_a_late_failover_does_not_resume_a_drop_that_the_primary_forgot(node):
    replica = Searcher(2)
    catch_up = replica.follow(node)
    catch_up()
    begin(node)
    catch_up()
    left = sorted(replica("KEYS", "*"))
    replica.run("REPLICAOF NO ONE")
    replica.keyspace.now_ms += dropping.RESUMES_WITHIN_MS
    assert left and finish(replica) == left


def test_a_writable_replica_drops_at_once(node):
    replica = Searcher(2)
    replica.follow(node)()
    replica.run("CONFIG SET replica-read-only no")
    for _ in range(COUNT // 5):
        replica.turn()
    assert replica.run("FT.DROPINDEX i DD") == b"OK" and replica("DBSIZE") == 0


def test_wait_covers_the_deletions(node):
    Searcher(2).follow(node)()
    client = begin(node)
    offset = node.server.replication.stream.history.offset
    finish(node)
    assert client.write_offset > offset + COUNT // 2 * len(b"DEL d:0")


def test_the_drop_goes_on_without_its_client_and_follows_its_database(node):
    node.run("SELECT 1")
    node.run("HSET d:0 t other")
    node.run("SELECT 0")
    begin(node)
    node("CLIENT", "KILL", "ADDR", "127.0.0.1:50002")
    node.run("SWAPDB 0 1")
    assert finish(node) == [b"d:0"] and len(node.keyspace) == 1


@pytest.mark.slow
def test_a_user_with_the_prefix_deletes_all_documents(node):
    node.run("ACL SETUSER ada on nopass +@search ~d:*")
    begin(node, "AUTH ada any")
    assert not finish(node)


def test_a_dropped_index_is_freed_in_small_pieces(node, monkeypatch):
    monkeypatch.setattr(freeing, "ITEMS_PER_PIECE", 10)
    index = node.index()
    containers = [index.ids, index.keys, *index.text.containers()]
    node.run("FT.DROPINDEX i")
    left = sum(map(len, containers))
    assert left > 4 * COUNT
    while node.keyspace.discarded_values.free_piece():
        before, left = left, sum(map(len, containers))
        assert before - left <= 10
    assert left <= 10 * len(containers) and node("DBSIZE") == COUNT


def test_a_pause_holds_the_deletions(node):
    client = begin(node)
    node.run("CLIENT PAUSE 100000 WRITE")
    before = node("DBSIZE")
    node.turn()
    assert node("DBSIZE") == before and not client.out
    node.run("CLIENT UNPAUSE")
    assert finish(node) == []


def test_a_transaction_and_a_script_drop_at_once(node):
    node.run("FT.CREATE j PREFIX 2 d:1 d:2 SCHEMA t TEXT")
    finish(node)
    script = "redis.call('FT.DROPINDEX', 'j', 'DD') return redis.call('DBSIZE')"
    assert node("EVAL", script, 0) == COUNT - 222
    for line in ("MULTI", "FT.DROPINDEX i DD", "DBSIZE"):
        node.run(line)
    assert node("EXEC")[1] == 0


def test_a_node_that_does_not_know_the_start_and_the_end_accepts_them(node):
    """A Redis replica runs them like those of a client. An error could stop it."""
    node.start_aof()
    begin(node)
    finish(node)
    reader = hiredis.Reader()
    reader.feed(node.take_aof())
    marks = [words for words in iter(reader.gets, False) if {dropping.BEGIN, dropping.END} & set(words)]
    for name in ("i", ""):
        node("FT.CREATE", name, "SCHEMA", "t", "TEXT")
    assert [node(*words) for words in marks] == [b"OK", b"OK"] and len(node("FT._LIST")) == 2
