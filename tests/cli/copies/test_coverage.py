"""`shoal compare` and `shoal import` trust SCAN, not INFO, and say when they have seen nothing."""

from __future__ import annotations

import pytest

from shoal.cli.transfer.dataset import Dataset
from tests.cli.conftest import shoal

pytestmark = pytest.mark.processes

LIBRARY = "#!lua name=shop\nredis.register_function('price', function() return 1 end)"


def test_database_0_is_read_although_info_lists_none(pair, monkeypatch):
    async def list_none(side):
        await side.reload()
        return {}

    a, b = pair
    a.ask("MSET", "one", 1, "two", 2)
    monkeypatch.setattr(Dataset, "count_keys", list_none)
    compared = shoal("compare", a.address, b.address, "--json")
    assert (compared.status, compared.document["kinds"]["only_in_a"]) == (1, 2)
    imported = shoal("import", b.address, "--from", a.address, "--json")
    assert imported.document["imported_keys"] == 2


@pytest.mark.parametrize("options", [(), ("--match", "usr:*")])
def test_a_run_that_sees_no_key_warns(pair, options):
    a, b = pair
    if options:
        a.ask("SET", "user:1", "ada")
    for command in (("compare", a.address, b.address), ("import", b.address, "--from", a.address)):
        done = shoal(*command, *options, "--json")
        (warning,) = done.document["warnings"]
        assert (done.status, "no key" in warning.lower(), "--match" in warning) == (0, True, bool(options))


def test_several_patterns_add_up(pair):
    a, b = pair
    a.ask("MSET", "user:1", 1, "user:2", 2, "order:1", 3, "cache:2", 4)
    patterns = ("--match", "user:*", "--match", "[^c]*:1", "--json")
    assert shoal("compare", a.address, b.address, *patterns).document["different_keys"] == 3
    assert shoal("import", b.address, "--from", a.address, *patterns).document["imported_keys"] == 3
    assert (a.ask("DBSIZE"), sorted(b.ask("KEYS", "*"))) == (4, ["order:1", "user:1", "user:2"])


def test_many_differences_are_counted_by_kind(pair):
    a, b = pair
    a.ask("MSET", *(word for key in range(12) for word in (key, "a")))
    b.ask("MSET", 0, "b", 1, "b", "extra", "b")
    assert shoal("compare", a.address, b.address).lines[-2:] == [
        "By kind: only in A (10), another value (2), only in B (1)",
        "[ERR] Found 13 differences in 13 keys.",
    ]


def test_libraries_and_indexes_are_compared_and_never_left_out_silently(pair):
    def statuses(*options):
        imported = shoal("import", b.address, "--from", url, *options)
        return imported.status, shoal("compare", url, b.address).status

    a, b = pair
    a.ask("SET", "key", 1)
    a.ask(
        "ACL",
        "SETUSER",
        "reader",
        "on",
        ">secret",
        "~*",
        "+@all",
        "-function",
        "-ft._list",
        "-ft._definitions",
    )
    url = f"redis://reader:secret@{a.address}"
    assert statuses() == (0, 0)  # INFO shows that there are none
    for create, delete, name in (
        (("FUNCTION", "LOAD", LIBRARY), ("FUNCTION", "FLUSH"), "function library shop"),
        (("FT.CREATE", "books", "SCHEMA", "title", "TEXT"), ("FT.DROPINDEX", "books"), "search index books"),
    ):
        a.ask(*create)
        assert (statuses(), statuses("--force")) == ((1, 1), (0, 1))
        assert f"[ERR] The {name} is only in A." in shoal("compare", a.address, b.address).lines
        assert shoal("compare", url, b.address, "--match", "*").status == 0
        a.ask(*delete)


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ("FT.ALTER books SCHEMA ADD year NUMERIC", "The search index books has another definition."),
        ("FT.ALIASADD shelf books", "The index alias shelf is only in A."),
        ("FT.SYNUPDATE books cars van", "The synonym group cars of books has another definition."),
        ("TS.ALTER series DUPLICATE_POLICY SUM", "Found 1 difference in 1 key."),
        ("TS.ALTER series IGNORE 5 0.5", "Found 1 difference in 1 key."),
    ],
)
def test_the_settings_of_indexes_and_time_series_are_compared(pair, change, error):
    a, b = pair
    for node, words in (a, ("car", "auto")), (b, ("auto", "car")):
        node.ask("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
        node.ask("FT.SYNUPDATE", "books", "cars", *words)
        node.ask("TS.CREATE", "series")
    assert shoal("compare", a.address, b.address).status == 0
    a.ask(*change.split())
    for source in a.address, f"redis://{a.address}/0":
        done = shoal("compare", source, b.address)
        assert (done.status, f"[ERR] {error}" in done.lines) == (1, True)
