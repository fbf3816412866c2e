"""FT.AGGREGATE in batches and steps, beside a plain computation and while other clients write."""

from __future__ import annotations

import math
import statistics
from collections import Counter
from random import Random

import pytest

from shoal.node.modules.search.aggregation import (
    cursors,
    functions,
    output,
)
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.resp.writer import encode_command
from shoal.node.server.jobs import stepping
from tests.modules.search.small_steps import use_small_steps
from tests.unit.garbage import cyclic_garbage
from tests.unit.server.client import World, fields

pytestmark = pytest.mark.filterwarnings("error")

SIZE = 300
CITIES = ["Paris", "paris", "Århus", "Zug", "bonn"]
CREATE = "FT.CREATE i PREFIX 1 d: SCHEMA city TAG SORTABLE UNF kind TAG n NUMERIC SORTABLE m NUMERIC"
KEYS = "FT.AGGREGATE i @kind:{a} LOAD 2 @__key @kind"


class Shop:
    """`documents` are in the order of their last writes."""

    def __init__(self, **directives):
        self.world, self.documents, rng = World(**directives), {}, Random(1)
        self.reader, self.writer = self.world.client(), self.world.client()
        self.run(CREATE)
        for number in [*range(SIZE), *rng.sample(range(SIZE), SIZE // 2)]:
            document = {"kind": "a", "city": rng.choice(CITIES), "n": rng.randrange(20), "m": number}
            document = {
                name: value for name, value in document.items() if name in "kind m" or rng.random() < 0.9
            }
            self.documents.pop(key := f"d:{number}", None)
            self.documents[key] = document
            self.writer("DEL", key)
            self.writer("HSET", key, *(word for pair in document.items() for word in pair))

    def run(self, line):
        self.start(line, self.writer)
        return self.finish(self.writer)

    def start(self, line, client=None):
        (client or self.reader).send(encode_command(line.encode().split()))

    def finish(self, client=None):
        while self.world.server.wants_turn:
            self.world.pass_time(0)
        (reply,) = (client or self.reader).received()
        return reply

    def rows(self, line):
        return rows_of(self.run(line))

    def start_and_pause(self, line, turns=8):
        self.start(line)
        for _ in range(turns):
            self.world.pass_time(0)
        assert self.reader.session.blocked is not None

    @property
    def is_idle(self):
        keyspace = self.world.server.keyspace
        catalog = keyspace.module_data[Catalog]
        indexes = map(keyspace.databases[0].index_of, catalog.entries.values())
        return not catalog.held_bytes() and not any(index.readers for index in indexes)


def rows_of(reply):
    assert isinstance(reply, list), reply
    return [dict(zip(row[::2], row[1::2], strict=True)) for row in reply[1:]]


@pytest.fixture
def shop(monkeypatch):
    use_small_steps(monkeypatch)
    shop = Shop()
    yield shop
    assert shop.is_idle


@pytest.fixture(params=["one batch", "many batches"])
def any_shop(request):
    return Shop() if request.param == "one batch" else request.getfixturevalue("shop")


# --- results ---------------------------------------------------------------------------------------


def test_rows_come_oldest_first(any_shop):
    assert [row["__key"] for row in any_shop.rows(KEYS)] == list(any_shop.documents)
    assert [row["__key"] for row in any_shop.rows(f"{KEYS} LIMIT 40 30")] == list(any_shop.documents)[40:70]


@pytest.mark.slow
@pytest.mark.parametrize("page", [(0, 3), (20, 30), (90, 40), (0, 1000)])
@pytest.mark.parametrize("order", ["n DESC", "city ASC", "city DESC n ASC", "n ASC city DESC"])
def test_sortby_puts_null_last_and_breaks_ties_by_age(any_shop, order, page):
    words, expected = order.split(), list(any_shop.documents.values())
    if words[-1] == "DESC":
        expected.reverse()
    for name, direction in reversed(list(zip(words[::2], words[1::2], strict=True))):
        present = sorted(
            (each for each in expected if name in each),
            key=lambda each: each[name],
            reverse=direction == "DESC",
        )
        expected = present + [each for each in expected if name not in each]
    keys = " ".join(word if word.isupper() else f"@{word}" for word in words)
    rows = any_shop.rows(
        f"FT.AGGREGATE i * SORTBY {len(words)} {keys} LIMIT {page[0]} {page[1]} LOAD 2 m kind"
    )
    assert [int(row["m"]) for row in rows] == [each["m"] for each in expected[page[0] : sum(page)]]


REDUCERS = {
    "SUM 1 @n": sum,
    "AVG 1 @n": statistics.mean,
    "MIN 1 @n": min,
    "MAX 1 @n": max,
    "STDDEV 1 @n": statistics.stdev,
    "COUNT_DISTINCT 1 @n": lambda numbers: len(set(numbers)),
    "QUANTILE 2 @n 0.5": statistics.median_low,
    "FIRST_VALUE 4 @n BY @n DESC": max,
}


@pytest.mark.slow
@pytest.mark.parametrize("names", [[], ["city"], ["kind", "city"]])
def test_each_reducer_agrees_with_a_plain_computation(any_shop, names):
    groups = {}
    for document in any_shop.documents.values():
        if document["m"] % 3:
            groups.setdefault(tuple(map(document.get, names)), []).append(document)
    head = f"FT.AGGREGATE i * FILTER @m%3 GROUPBY {len(names)} {' '.join(f'@{name}' for name in names)}"
    for reducer, compute in REDUCERS.items():
        reply = any_shop.run(f"{head} REDUCE {reducer} AS x REDUCE COUNT 0 AS count")
        assert reply[0] == len(groups)
        for row, (key, members) in zip(rows_of(reply), groups.items(), strict=True):
            assert (tuple(map(row.get, names)), int(row["count"])) == (key, len(members))
            assert float(row["x"]) == pytest.approx(compute([each["n"] for each in members if "n" in each]))
    collected = (
        "REDUCE TOLIST 1 @m AS all REDUCE FIRST_VALUE 1 @m AS first REDUCE RANDOM_SAMPLE 2 @m 5 AS some"
    )
    for row, members in zip(any_shop.rows(f"{head} {collected}"), groups.values(), strict=True):
        assert row["all"] == [str(each["m"]) for each in members] and row["first"] == row["all"][0]
        assert len(set(row["some"]) & set(row["all"])) == 5


@pytest.mark.slow
def test_a_row_is_in_the_group_of_each_element(any_shop):
    stages = "APPLY split(format('%s,x',@city)) AS part GROUPBY 1 @part REDUCE COUNT 0 AS count"
    counts = Counter(each.get("city", "(null)") for each in any_shop.documents.values())
    found = {row["part"]: int(row["count"]) for row in any_shop.rows(f"FT.AGGREGATE i * {stages}")}
    assert found == {**counts, "x": SIZE}


@pytest.mark.slow
@pytest.mark.parametrize(
    "expression",
    ["@x*2-1", "1/(@x-7)", "@x%(@x-3)", "-@x<-9||!@x", "log(@x-2)", "sqrt(@x)>3&&@x!=16", "exp(@x*9)"],
)
def test_an_expression_gives_the_same_for_a_column_of_numbers_as_row_by_row(any_shop, expression):
    from_index = any_shop.rows(f"FT.AGGREGATE i * LOAD 3 m AS x APPLY {expression} AS y")
    by_row = any_shop.rows(f"FT.AGGREGATE i * APPLY to_number(@m) AS x APPLY {expression} AS y")
    assert [row["y"] for row in from_index] == [row["y"] for row in by_row]


@pytest.mark.slow
def test_many_groups_leave_in_the_order_of_their_oldest_documents(any_shop):
    rows = any_shop.rows("FT.AGGREGATE i * APPLY @m%150 AS x GROUPBY 1 @x REDUCE COUNT 0 AS count")
    expected = Counter(each["m"] % 150 for each in any_shop.documents.values())
    assert [(int(row["x"]), int(row["count"])) for row in rows] == list(expected.items())


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("cursor", ["", "WITHCURSOR"])
def test_a_reply_in_parts_equals_one_that_is_encoded_at_once(monkeypatch, protocol, cursor):
    groups = "GROUPBY 1 @city REDUCE TOLIST 1 @m REDUCE TOLIST 1 @__key AS keys"
    lines = [f"{KEYS} {stages} {cursor}" for stages in (groups, "LOAD * APPLY @n/3 APPLY split(@city)")]
    shop = Shop()
    shop.run(f"HELLO {protocol}")
    expected = list(map(shop.run, lines))
    use_small_steps(monkeypatch)
    assert list(map(shop.run, lines)) == expected
    for line in ("MULTI", *lines):
        shop.run(line)
    assert shop.run("EXEC") == expected


def test_arrays_are_equal_by_their_elements():
    stages = (
        "GROUPBY 0 REDUCE TOLIST 1 @kind AS x REDUCE RANDOM_SAMPLE 2 @kind 1 AS y REDUCE TOLIST 1 @n AS z"
    )
    (row,) = Shop().rows(f"FT.AGGREGATE i * {stages} APPLY @x==@y AS same APPLY @y==@z AS other")
    assert (row["same"], row["other"]) == ("1", "0")


def test_a_field_that_is_still_being_indexed_is_loaded_from_the_documents():
    shop = Shop()
    for key in shop.documents:
        shop.writer("HSET", key, "x", 1, "y", "Y")
    query = "FT.AGGREGATE i * LOAD 2 x y GROUPBY 1 @y REDUCE SUM 1 @x AS sum"
    for line in ("MULTI", "FT.ALTER i SCHEMA ADD x NUMERIC y TAG SORTABLE UNF", query):
        shop.run(line)
    assert rows_of(shop.run("EXEC")[1]) == [{"y": "Y", "sum": str(SIZE)}]


@pytest.mark.slow
def test_a_late_load_of_a_thousand_fields_is_one_stage():
    shop, names = Shop(), [f"f{n}" for n in range(1020)]
    shop.run(f"FT.CREATE wide PREFIX 1 w: SCHEMA {' TAG SORTABLE '.join(names)} TAG SORTABLE")
    shop.run("HSET w:1 f7 Big")
    assert shop.rows(f"FT.AGGREGATE wide * FILTER @{'||@'.join(names)} LOAD *") == [{"f7": "Big"}]


@pytest.mark.slow
def test_the_count_is_exact_beyond_a_limit(any_shop):
    assert any_shop.run("FT.AGGREGATE i * FILTER @m<200 LIMIT 0 1")[0] == 200
    assert any_shop.run("FT.AGGREGATE i * GROUPBY 1 @m FILTER @m<50 LIMIT 0 1")[0] == 50
    assert any_shop.run("FT.AGGREGATE i * LIMIT 0 0") == [SIZE]


# --- steps -----------------------------------------------------------------------------------------


def test_a_query_in_steps_tests_a_changed_document_again_and_sees_no_new_one(shop):
    first, *_, changed, moved_out, deleted, expired = shop.documents
    shop.start_and_pause(f"{KEYS} LOAD 1 @n")
    for command in (
        f"HSET {first} n 99",
        f"HSET {changed} n 99",
        f"HSET {moved_out} kind b",
        f"DEL {deleted}",
    ):
        shop.writer(*command.split())
    shop.writer("HSET", "d:new", "kind", "a")  # it takes the id of the deleted one
    shop.world.server.active_expiry.next_ms = math.inf
    shop.world.server.keyspace.databases[0].set_expiry(expired.encode(), 1)
    reply = shop.finish()
    rows = rows_of(reply)
    assert [row["__key"] for row in rows] == [*list(shop.documents)[:-4], changed]
    assert reply[0] == len(rows) and [row for row in rows if row.get("n") == "99"] == [rows[-1]]


def test_a_document_that_is_replaced_during_the_steps_keeps_its_row(shop):
    first, *_, rewritten, overwritten = shop.documents
    shop.start_and_pause(KEYS)
    for line in ("MULTI", f"DEL {rewritten}", f"HSET {rewritten} kind a", "EXEC"):
        shop.writer(*line.split())
    shop.writer("COPY", first, overwritten, "REPLACE")
    assert [row["__key"] for row in rows_of(shop.finish())] == list(shop.documents)


@pytest.mark.slow
@pytest.mark.parametrize("stages", ["", "SORTBY 1 @n MAX 1000", "GROUPBY 1 @__key"])
def test_each_document_has_one_row_although_all_change_in_every_turn(shop, stages):
    rng, turns = Random(2), 0
    shop.start(f"{KEYS} {stages}")
    while shop.reader.session.blocked is not None:
        for key in rng.sample(list(shop.documents), 10):
            shop.writer("HINCRBY", key, "n", 1)
        shop.world.pass_time(0)
        turns += 1
    assert turns > 20
    assert sorted(row["__key"] for row in rows_of(shop.finish())) == sorted(shop.documents)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "error"),
    [
        (["FT.DROPINDEX i"], "i: no such index"),
        (["FLUSHALL ASYNC"], "i: no such index"),
        (["FT.DROPINDEX i", CREATE], "TRYAGAIN The index i was replaced during the query"),
        (["SWAPDB 0 1"], "TRYAGAIN The index i was replaced during the query"),
    ],
)
def test_a_query_fails_when_its_index_is_gone(shop, commands, error):
    shop.start_and_pause(KEYS)
    for command in commands:
        assert shop.writer(*command.split()) == "OK"
    assert shop.finish() == error


def test_a_query_goes_on_after_the_last_document_is_deleted(shop):
    shop.start_and_pause(KEYS)
    shop.writer("DEL", *shop.documents)
    shop.writer("HSET", "d:new", "kind", "a")
    keys = [row["__key"] for row in rows_of(shop.finish())]
    assert 0 < len(keys) < SIZE and keys == list(shop.documents)[: len(keys)]


@pytest.mark.slow
def test_a_query_ends_with_its_client_and_leaves_no_garbage(shop):
    def queries():
        shop.start_and_pause(f"{KEYS} SORTBY 1 @n MAX 1000")
        assert not shop.is_idle
        shop.world.server.disconnect(shop.reader.session)
        assert shop.is_idle and not shop.world.server.wants_turn
        shop.run(f"{KEYS} SORTBY 1 @n GROUPBY 1 @n REDUCE TOLIST 1 @m")
        assert "convert" in shop.run(f"{KEYS} APPLY @kind*2")
        shop.run(f"FT.CURSOR DEL i {shop.run(f'{KEYS} WITHCURSOR COUNT 1')[1]}")

    shop.run(KEYS)  # imports leave cycles
    assert not cyclic_garbage(queries)


def test_later_commands_of_the_client_wait_for_the_query(shop):
    shop.start_and_pause(KEYS)
    shop.start("PING")
    while shop.world.server.wants_turn:
        shop.world.pass_time(0)
    reply, pong = shop.reader.received()
    assert (reply[0], pong) == (SIZE, "PONG")


def test_a_query_in_a_transaction_or_script_has_no_pause(shop):
    for command in ("MULTI", KEYS):
        shop.reader(*command.split())
    assert shop.reader("EXEC") == [expected := shop.run(KEYS)]
    assert shop.reader("EVAL", "return redis.call(unpack(ARGV))", 0, *KEYS.split()) == expected


def test_the_slow_log_has_the_time_of_all_steps(shop):
    shop.world.timer.step_us = 100
    shop.run(KEYS)
    ((_, _, microseconds, words, *_),) = shop.run("SLOWLOG GET 1")
    assert words == KEYS.split() and microseconds > 10_000


@pytest.mark.slow
def test_timeout_is_honored_and_only_a_query_without_pauses_has_the_lower_limit(shop):
    shop.run("CONFIG SET search-max-timeout 20")
    shop.world.timer.step_us = 1000
    slow = f"FT.AGGREGATE i * APPLY {'+'.join(['strlen(@kind)'] * 100)} GROUPBY 0 TIMEOUT"
    assert shop.run(f"{slow} 15") == "Timeout limit was reached"
    assert shop.run(f"{slow} 100000")[0] == shop.run(f"{slow} 0")[0] == 1
    shop.run("MULTI"), shop.run(f"{slow} 100000")
    assert "search-max-timeout allows 20 ms" in str(shop.run("EXEC")[0])


def test_the_clock_is_read_within_one_large_row():
    shop = Shop()
    shop.writer("HSET", "d:0", "body", "é" * 100_000)
    shop.world.timer.step_us = 1000
    terms = "+".join(["strlen(upper(@body))"] * 300)
    assert (
        shop.run(f"FT.AGGREGATE i @m:[0,0] LOAD 1 body APPLY {terms} TIMEOUT 50")
        == "Timeout limit was reached"
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "stage",
    [
        "SORTBY 8" + " @x" * 8,
        "GROUPBY 0" + "".join(f" REDUCE FIRST_VALUE 3 @m BY @x AS r{n}" for n in range(8)),
    ],
    ids=["sort", "reduce"],
)
def test_comparing_long_arrays_counts_as_work(stage):
    def clock_readings(stages):
        before = shop.world.timer.now_ns
        shop.run(f"FT.AGGREGATE i @m:[0,0] LOAD 1 text APPLY split(@text) AS x {stages} GROUPBY 0")
        return (shop.world.timer.now_ns - before) // 1000

    shop = Shop()
    shop.writer("HSET", "d:0", "text", "a," * 5000)
    shop.world.timer.step_us = 1
    assert clock_readings(stage) >= clock_readings(stage.replace("@x", "@m")) + 8


@pytest.mark.slow
@pytest.mark.parametrize(
    "stage", ["GROUPBY 5000" + " @city" * 5000, f"APPLY '{'1' * 200_000}'+@m GROUPBY 0"], ids=len
)
def test_a_wide_stage_pauses_within_a_batch(monkeypatch, stage):
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 1)
    shop = Shop()
    shop.start_and_pause(f"FT.AGGREGATE i * {stage}", turns=20)


def test_a_long_array_is_encoded_in_steps_and_sent_in_parts(monkeypatch):
    shop = Shop()
    shop.writer("HSET", "d:0", "text", ",".join(map(str, range(50_000))))
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 1)
    shop.start_and_pause("FT.AGGREGATE i @m:[0,0] LOAD 1 text APPLY split(@text) AS text", turns=10)
    while shop.world.server.wants_turn:
        shop.world.pass_time(0)
    assert max(map(len, shop.reader.session.out)) < 2 * output.PART_BYTES
    assert rows_of(shop.finish()) == [{"text": list(map(str, range(50_000)))}]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stages", "error"),
    [
        ("APPLY split(@commas)", f"The result of split has more than {functions.MAX_PIECES} elements"),
        ("APPLY split(@pair) AS x GROUPBY 30" + " @x" * 30, "The arrays of one row form more than"),
        ("FILTER " + "+".join(f"@f{n}" for n in range(500)) + " LOAD *" * 100, "The pipeline has more than"),
        ("APPLY 1 AS \0*", "The name of a property cannot begin with a null byte"),
    ],
    ids=["split", "groups", "loads", "name"],
)
def test_a_stage_that_could_not_pause_is_refused(stages, error):
    shop = Shop()
    shop.writer("HSET", "d:0", "commas", "," * functions.MAX_PIECES, "pair", "a,b")
    assert shop.run(f"FT.AGGREGATE i @m:[0,0] LOAD * {stages}").startswith(error)


def test_split_strips_the_bytes_of_a_long_text_in_linear_time():
    text, stripped = b"x" * 4_000_000 + b"a,bx", b"y" * 4_000_000 + b"x"
    assert functions.FUNCTIONS[b"split"].run(text, b",", stripped) == [b"a", b"b"]


# --- cursors and memory ----------------------------------------------------------------------------


def test_a_cursor_reads_documents_as_its_pages_are_fetched(shop):
    def hits():
        return int(fields(shop.run("INFO stats"))["keyspace_hits"])

    before, (page, cursor) = hits(), shop.run(f"{KEYS} WITHCURSOR COUNT 10")
    assert page[0] == SIZE and hits() - before < 50
    *kept, deleted = shop.documents
    shop.run(f"DEL {deleted}"), shop.run("SELECT 1")
    rows = rows_of(page)
    while cursor:
        page, cursor = shop.run(f"FT.CURSOR READ i {cursor} COUNT 70")
        rows += rows_of(page)
    assert [row["__key"] for row in rows] == kept


@pytest.mark.slow
def test_cursors_count_as_used_memory_and_share_a_limit(monkeypatch):
    monkeypatch.setattr(cursors, "ALWAYS_GRANTED_BYTES", 20_000)
    shop = Shop()

    def used():
        return int(fields(shop.run("INFO memory"))["used_memory"])

    shop.run("CONFIG SET search-max-aggregate-memory 200kb")
    before, opened = used(), []
    while not isinstance(reply := shop.run(f"{KEYS} SORTBY 1 @n MAX 1000 WITHCURSOR COUNT 1"), str):
        opened.append(reply[1])
    assert reply == cursors.NO_MEMORY and 1 < len(opened) < 10
    assert 150_000 < used() - before < 210_000
    assert shop.run(f"{KEYS} LIMIT 0 1")[0] == SIZE
    for cursor in opened:
        shop.run(f"FT.CURSOR DEL i {cursor}")
    assert shop.is_idle


def test_groups_and_the_best_rows_fit_where_all_rows_do_not(shop, monkeypatch):
    monkeypatch.setattr(cursors, "ALWAYS_GRANTED_BYTES", 0)
    for key in shop.documents:
        shop.writer("HSET", key, "note", "x" * 1000)
    shop.run("CONFIG SET search-max-aggregate-memory 200kb")
    load = "FT.AGGREGATE i * LOAD 1 @note"
    assert shop.run(load) == shop.run(f"{load} SORTBY 1 @n MAX 1000") == cursors.NO_MEMORY
    assert shop.run(f"{load} GROUPBY 1 @note")[0] == 1
    assert len(shop.rows(f"{load} SORTBY 1 @note MAX 3")) == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    "stages",
    [
        "APPLY split(@text) AS x GROUPBY 3 @x @x @x",
        "LOAD 3000" + "".join(f" text AS copy{n}" for n in range(1000)),
        "APPLY upper(@text) AS x " + " ".join(f"APPLY lower(@x) AS x{n}" for n in range(100)),
    ],
    ids=["groups", "loads", "results"],
)
def test_what_one_document_expands_to_is_refused_within_maxmemory(stages):
    shop = Shop(maxmemory=4 << 20)
    shop.writer("HSET", "d:0", "text", ",".join(f"{n:05000}" for n in range(100)))
    assert shop.run(f"FT.AGGREGATE i @m:[0,0] LOAD 1 text {stages}") == cursors.NO_MEMORY
    assert shop.is_idle


# --- what a user may see ---------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["d:*", "*:*", "*"])
def test_a_count_follows_expiry_for_any_user_of_the_index(any_shop, pattern):
    any_shop.world.server.keyspace.databases[0].set_expiry(b"d:1", 1)
    any_shop.world.server.active_expiry.next_ms = math.inf
    any_shop.run(f"ACL SETUSER ada on nopass +@all ~{pattern}"), any_shop.run("AUTH ada any")
    counts = [any_shop.run(f"FT.{name} i * LIMIT 0 0")[0] for name in ("SEARCH", "AGGREGATE")]
    assert counts == [sum(any_shop.writer("EXISTS", key) == 1 for key in any_shop.documents)] * 2


def test_a_cursor_reads_on_with_the_present_rules_of_its_reader(shop):
    shop.run("ACL SETUSER ada on nopass +@all ~*"), shop.run("AUTH ada any")
    _, cursor = shop.run(f"{KEYS} WITHCURSOR COUNT 1")
    shop.run("ACL SETUSER ada resetkeys ~d:1*")
    assert "NOPERM" in str(shop.writer("FT.CURSOR", "READ", "i", cursor))
    shop.run("ACL SETUSER ada ~d:*")
    keys = [row["__key"] for row in rows_of(shop.run(f"FT.CURSOR READ i {cursor} COUNT {SIZE}")[0])]
    assert keys == list(shop.documents)[1:]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "layout", "seconds"),
    [
        ("1970-01-02T00:00-01:30", "%FT%R%z", "91800"),
        ("1971", "%Y", "31536000"),
        ("12345,more", "%s", "12345"),
        ("1970-13-01", "%F", None),
        ("1970", "%Y%Q", None),
    ],
)
def test_parsetime(shop, text, layout, seconds):
    assert shop.rows(f"FT.AGGREGATE i @m:[1,1] APPLY parsetime('{text}','{layout}') AS t") == [{"t": seconds}]


def test_scores_and_sort_keys_keep_their_digits_in_a_long_reply(monkeypatch):
    shop, query = Shop(), f"{KEYS} WITHSCORES WITHSORTKEYS APPLY @m/7 AS x SORTBY 1 @x MAX {SIZE}"
    at_once = shop.run(query)
    use_small_steps(monkeypatch)
    assert len(at_once) == 1 + 3 * SIZE and shop.run(query) == at_once
