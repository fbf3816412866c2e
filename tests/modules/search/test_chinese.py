"""LANGUAGE chinese."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.modules.search import extras
from tests.modules.harness import check_files_and_replica
from tests.modules.search.comparison import check, commands, same_values
from tests.modules.search.support import Searcher
from tests.support.optional import needs_packages

CREATE = "FT.CREATE i LANGUAGE chinese SCHEMA t TEXT"


@needs_packages("rjieba")
@pytest.mark.peers
@pytest.mark.processes
def test_common_words_are_found_and_marked_as_in_redis(tmp_path):
    later = commands("HSET a t 我们喜欢绿茶。朋友喜欢咖啡")
    reads = [("FT.SEARCH", "i", text, "HIGHLIGHT") for text in ("绿茶", "喜欢", "朋友 咖啡", "红茶")]
    check_files_and_replica(tmp_path, commands(CREATE), later, reads, agrees=same_values)


@needs_packages("rjieba")
def test_a_query_is_segmented_like_the_documents_of_its_language():
    node = Searcher()
    node.run("FT.CREATE i LANGUAGE_FIELD l SCHEMA t TEXT")
    node.run("HSET a t 朋友喜欢绿茶 l Chinese")
    node.run("HSET b t 朋友喜欢绿茶")
    for query, keys in ("绿茶。朋友", ["a"]), ('"喜欢绿茶"', ["a"]), ('"绿茶朋友"', []), ("。", []):
        assert node.keys(query, "LANGUAGE", "chinese") == keys
    assert node.keys("朋友喜欢绿茶") == ["b"]
    with pytest.raises(AssertionError, match="more than 50000 tokens"):
        node.keys("绿茶" * 60_000, "LANGUAGE", "chinese")
    with pytest.raises(AssertionError, match="more than 50000 tokens"):
        node.keys("$q", "PARAMS", 2, "q", "绿茶" + " x" * 60_000, "LANGUAGE", "chinese")


@needs_packages("rjieba")
def test_marks_and_summaries_keep_the_text_whole():
    node, rng = Searcher(), Random(1)
    node.run(CREATE)
    for _ in range(200):
        text = "".join(rng.choices(["咖啡", "朋友", "。", " ", "İa", "\\", "x\\-y", "🍵"], k=30)) + "咖啡朋友"
        node("HSET", "a", "t", text)
        assert node.rows("FT.SEARCH i 咖啡 HIGHLIGHT")[0][b"t"].decode() == text.replace(
            "咖啡", "<b>咖啡</b>"
        )
        summary = node.rows("FT.SEARCH i 咖啡 SUMMARIZE LEN 4")[0][b"t"].decode()
        assert "咖啡" in summary
    node("HSET", "a", "t", "朋友" * 9 + "咖啡" + "朋友" * 9)
    assert node.rows("FT.SEARCH i 咖啡 SUMMARIZE LEN 2")[0][b"t"].decode() == "朋友咖啡朋友... "
    node("HSET", "a", "t", b"\xff" + "咖啡".encode())
    assert node.keys("咖啡") == ["a"]
    node.check()


def test_without_the_library_an_index_is_restored_and_errors_name_the_extra(monkeypatch):
    monkeypatch.setitem(extras._NEEDS, extras.CHINESE, ("absent", "chinese"))
    node = Searcher()
    with pytest.raises(AssertionError, match=r"shoal\[chinese\]"):
        node.run(CREATE)
    assert b"missing_extras" not in node("INFO", "search")
    node.run(CREATE.replace("CREATE", "_RESTORE"))
    assert b"search_missing_extras:chinese\r" in node("INFO", "search")
    node.run("HSET a t 喜欢绿茶")
    assert node.keys("*") == ["a"]
    for query in ("SEARCH i 绿茶", "SEARCH i 绿茶*", "AGGREGATE i 绿茶", "SPELLCHECK i 绿茶"):
        with pytest.raises(AssertionError, match=r"shoal\[chinese\]"):
            node.run(f"FT.{query}")


@needs_packages("rjieba")
@pytest.mark.peers
@pytest.mark.parametrize(
    "line",
    [
        "FT.SEARCH i $q PARAMS 2 q '学生 喜欢,Tea' DIALECT 2",
        r"FT.SEARCH i '学生\ 喜欢'",
        "FT.SEARCH i '学生 $q' PARAMS 2 q 。 DIALECT 2",
        "FT.SEARCH i 100",
        "FT.SEARCH i 学生喜欢 VERBATIM",
        "FT.SPELLCHECK i 笔记本电恼",
        "FT.SEARCH i 红茶咖啡 NOCONTENT",
    ],
    ids=["parameter", "escape", "no words", "price", "verbatim", "spelling", "synonym"],
)
def test_queries_are_split_as_in_redis(oracle, line):
    setup = f"""
        {CREATE}
        FT.SYNUPDATE i drinks SKIPINITIALSCAN 红茶咖啡 tea
        HSET a t "学生喜欢笔记本电脑 tea \uffe5100"
    """
    check(oracle, 2, commands(setup) + commands(line))
