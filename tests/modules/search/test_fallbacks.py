"""The code that replaces a compiled package gives the same stems and sounds."""

from __future__ import annotations

import re
import string
from importlib import import_module
from itertools import product
from random import Random

import pytest

from shoal.node.modules.search import stemmers
from shoal.node.modules.search.index import metaphone, tokens
from shoal.node.modules.search.schema.definition import LANGUAGES
from shoal.type_kit.nodes import rest_of
from tests.modules.search.support import Searcher
from tests.support.optional import import_or_skip

STEMMED = sorted({name.decode() for name in LANGUAGES} - {"chinese"})


def compiled_package(name):
    return pytest.importorskip(name, reason="it has no wheel for the newest Pythons")


@pytest.mark.slow
@pytest.mark.parametrize("language", STEMMED)
def test_both_packages_give_the_same_stems(language):
    compiled = compiled_package("Stemmer").Stemmer(language)
    import_or_skip("snowballstemmer")
    # Its own `stemmer` function would hand out PyStemmer's.
    pure = getattr(import_module(f"snowballstemmer.{language}_stemmer"), f"{language.title()}Stemmer")
    affixes = [entry.s for name, table in vars(pure).items() if name.startswith("a_") for entry in table]
    rng = Random(1)
    words = ["".join([*rng.choices(affixes, k=rng.randint(1, 3)), last]) for last in affixes]
    words += ["".join(rng.choices(affixes, k=3)) for _ in range(200)]
    stems = compiled.stemWords(words)
    assert pure().stemWords(words) == stems != words


def test_both_packages_report_the_same_release_of_snowball():
    import_or_skip("snowballstemmer")
    assert stemmers._pure_release().split(".")[:2] == compiled_package("Stemmer").version().split(".")[:2]


def test_every_language_has_a_stemmer():
    assert all(map(stemmers.stemmer_for, STEMMED))


def test_without_any_stemmer_an_index_loads_and_errors_name_the_extra(monkeypatch, request):
    source, node = Searcher(1), Searcher(2)
    source.run("FT.CREATE i SCHEMA t TEXT")
    source.run("HSET a t swimming")
    snapshot = rest_of(source.start_snapshot())
    monkeypatch.setattr(stemmers, "COMPILED", "absent")
    monkeypatch.setattr(stemmers, "PURE", "absent")
    tokens.stems_of.cache_clear()
    request.addfinalizer(tokens.stems_of.cache_clear)

    node.load_snapshot(snapshot)
    for _ in range(5):
        node.turn()
    assert node.keys("swimming") == ["a"]
    assert b"search_missing_extras:stemming\r" in node("INFO", "search")
    with pytest.raises(AssertionError, match=r"shoal\[stemming\]"):
        node.run("FT.CREATE j SCHEMA t TEXT")
    node.run("FT.CREATE j SCHEMA t TEXT NOSTEM n NUMERIC")


@pytest.mark.parametrize(
    ("word", "code"), [("john", "JN"), ("smyth", "SM0"), ("laugh", "LF"), ("knight", "NT"), ("123", "")]
)
def test_known_sounds(word, code):
    assert metaphone.primary_code(word) == code


@pytest.mark.slow
def test_the_rules_give_the_sounds_of_the_package():
    compiled = compiled_package("doublemetaphone").doublemetaphone
    parts = sorted({part for rule in metaphone._RULES for part in re.findall("[A-Z]+", rule.pattern)})
    parts += [*string.ascii_uppercase, " ", "?", "JOSE", "OUGH", "WITZ", "EWSKI", "IER", "UMB", "ORCHES"] * 2
    rng = Random(1)
    words = ["".join(letters) for letters in product(string.ascii_uppercase, repeat=3)]
    for prefix in ("", "", "", *metaphone._RULES_BY_PREFIX):
        words += [prefix + "".join(rng.choices(parts, k=rng.randint(1, 4))) for _ in range(3000)]
    assert [word for word in words if metaphone.primary_code(word) != compiled(word)[0]] == []
