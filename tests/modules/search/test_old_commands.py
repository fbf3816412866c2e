"""FT.ADD, FT.GET, FT.MGET, FT.DEL and FT.DROP."""

from __future__ import annotations

import pytest

from shoal.type_kit.nodes import rest_of
from tests.modules.harness import Pair
from tests.modules.search.comparison import same_values
from tests.modules.search.support import Searcher

CREATE = "FT.CREATE i PREFIX 1 d: SCHEMA t TEXT n NUMERIC"
CONDITIONS = "@n>2", "@n!=1", '@t=="tea"', "!exists(@n)||@n<3", '@n==1||@t!="x"', "@x==1", "0"


def make_command(rng):
    index, key = rng.choice("iiiiiiiiix"), rng.choice(["d:1", "d:2", "d:3", "d:4", "d:text", "other"])
    options = {
        ("REPLACE",): 0.8, ("partial",): 0.5, ("NOCREATE",): 0.1,
        ("IF", rng.choice(CONDITIONS)): 0.4 * (key != "other"),  # there, the oracle gives an empty error
        ("LANGUAGE", rng.choice(["German", "english", "x"])): 0.1, ("PAYLOAD", "p"): 0.1, ("NOSAVE",): 0.03,
        ("FIELDS", "z", 1): 0.95, ("t", rng.choice(["tea", "teas"])): 0.6, ("n", rng.randrange(5)): 0.6,
        ("LANGUAGE",): 0.03,
    }  # fmt: skip
    words = [word for option, chance in options.items() if rng.random() < chance for word in option]
    add = rng.choice(["FT.ADD", "FT.SAFEADD"]), index, key, rng.choice([1, 1, 1, "0.5", "0.25", 2, "x"])
    return rng.choice([
        *[(*add, *words)] * 5,
        ("FT.GET", index, key),
        ("FT.MGET", index, key, "d:1", key),
        ("FT.DEL", index, key, *["DD"] * rng.randrange(3)),
        ("HGETALL", key),
        ("FT.SEARCH", "i", "*", "INKEYS", 1, key, "WITHSCORES", "WITHPAYLOADS", "SCORER", "DOCSCORE"),
    ])  # fmt: skip


@pytest.mark.peers
@pytest.mark.parametrize("option", [(), ("",), ("keepdocs",), ("KEEPDOCS", "x")])
def test_generated_commands_agree(oracle, option):
    first = [CREATE.split(), ("SET", "d:text", 1)]
    last = [("FT.INFO", "i"), *[(name, "i", *option) for name in ("FT.DROP", "FT._DROPIFX", "FT.DROP")]]
    Pair(oracle, same_values).check_generated(
        make_command, count=400, seed=len(str(option)), first=first, last=[*last, ("DBSIZE",)]
    )


@pytest.fixture
def node():
    node = Searcher()
    node.start_aof()
    node.run(CREATE)
    node.run("FT.ADD i d:1 1 FIELDS t tea n 1")
    yield node
    node.check()


def test_every_copy_gets_the_documents_with_their_scores_and_languages(node):
    copies = replica, from_aof, from_snapshot = Searcher(2), Searcher(3), Searcher(4)
    catch_up = replica.follow(node)
    node.run("FT.ADD i d:2 1 FIELDS t old n 2")
    node.run("FT.ADD i d:2 0.5 REPLACE LANGUAGE german PAYLOAD p FIELDS t Kinder")
    node.run("FT.ADD i d:3 1 FIELDS t tea")
    node.run("FT.DEL i d:3")
    catch_up()
    from_aof.load_aof(node.take_aof())
    from_snapshot.load_snapshot(rest_of(node.start_snapshot()))
    for each in (node, *copies):
        rows = each.run("FT.SEARCH i tea|kind LANGUAGE german SCORER DOCSCORE WITHSCORES WITHPAYLOADS")
        assert [(row[b"score"], row[b"payload"], row[b"extra_attributes"]) for row in rows[b"results"]] == [
            (1, None, {b"t": b"tea", b"n": b"1"}),
            (0.5, b"p", {b"t": b"Kinder"}),
        ]


def test_a_running_snapshot_keeps_the_old_document(node):
    snapshot, copy = node.start_snapshot(), Searcher(2)
    node.run("EVAL \"return redis.call('FT.ADD',unpack(ARGV))\" 0 i d:1 1 REPLACE PARTIAL FIELDS n 2")
    copy.load_snapshot(rest_of(snapshot))
    assert (copy.keys("@n:[1 1]"), node.keys("@n:[2 2]")) == (["d:1"], ["d:1"])


def test_key_patterns_apply(node):
    node.run("ACL SETUSER ada on nopass +@search +@connection ~d:*")
    node.run("AUTH ada any")
    node.run("FT.ADD i d:2 1 FIELDS n 2")
    for line in ("FT.ADD i e:1 1 REPLACE FIELDS n 2", "FT.GET i e:1", "FT.MGET i d:2 e:1", "FT.DEL i e:1"):
        with pytest.raises(AssertionError, match="NOPERM"):
            node.run(line)
    node.run("FT.DROP i")
    node.run("AUTH default any")
    assert node.run("KEYS *") == []


def test_a_full_node_deletes_but_does_not_add(node):
    node.run("CONFIG SET maxmemory 1")
    with pytest.raises(AssertionError, match="OOM"):
        node.run("FT.ADD i d:2 1 FIELDS n 2")
    assert node.run("FT.DEL i d:1") == 1


def test_a_mistyped_keepdocs_deletes_nothing(node):
    with pytest.raises(AssertionError, match="Unknown argument"):
        node.run("FT.DROP i KEEPDOC")
    assert node.keys("tea") == ["d:1"]
