"""Commands of all types on shared keys, which change type and are renamed, copied, moved and expired.

This covers transactions, type errors, and commands that read what another family stored.
"""

from __future__ import annotations

import pytest

from tests.differential.grammar import KEYS, Part, any_case, concat, one_of
from tests.differential.test_bitmaps import BIT_COMMANDS
from tests.differential.test_geo import COMMANDS as GEO_COMMANDS
from tests.differential.test_hashes import HASH_COMMANDS
from tests.differential.test_hyperloglogs import COMMANDS as SKETCH_COMMANDS
from tests.differential.test_keys import KEY_COMMANDS
from tests.differential.test_lists import LIST_COMMANDS
from tests.differential.test_sets import SET_COMMANDS
from tests.differential.test_sorted_sets import CHANGES, COMBINATIONS, LEX_RANGES, RANGES, SIMPLE
from tests.differential.test_sorting import SORTS
from tests.differential.test_streams import ENTRIES, GROUP_COMMANDS, READS
from tests.differential.test_strings import STRING_COMMANDS
from tests.differential.twin import Twin, run_any
from tests.peers import REDIS88_SERVER, needs

pytestmark = needs(REDIS88_SERVER)

TRANSACTIONS: list[Part] = [
    concat(any_case("MULTI")),
    concat(any_case("MULTI")),
    concat("EXEC"),
    concat("EXEC"),
    concat("DISCARD"),
    concat("WATCH", KEYS),
    concat("UNWATCH"),
    concat("NOSUCH", KEYS),
    concat("GET"),
    concat("SET", KEYS),
]
FAMILIES = [
    one_of(*family)
    for family in (
        TRANSACTIONS,
        STRING_COMMANDS,
        BIT_COMMANDS,
        LIST_COMMANDS,
        SET_COMMANDS,
        HASH_COMMANDS,
        [*CHANGES, *SIMPLE, *RANGES, *LEX_RANGES, *COMBINATIONS],
        [*ENTRIES, *READS, *GROUP_COMMANDS],
        GEO_COMMANDS,
        SKETCH_COMMANDS,
        KEY_COMMANDS,
        SORTS,
    )
]


REGRESSIONS = {
    "a trim that removes nothing still triggers WATCH": [
        "RPUSH b element",
        "WATCH b",
        "LTRIM b -1 -1",
        "MULTI",
        "EXEC",
    ],
}
"""Regression cases found by generated commands."""


@pytest.mark.parametrize("lines", REGRESSIONS.values(), ids=REGRESSIONS)
def test_regression_cases_match_redis(twin: Twin, lines: list[str]) -> None:
    twin.check([tuple(line.encode().split()) for line in lines])


@pytest.mark.usefixtures("any_tables")
def test_commands_of_all_types_match_redis(twin: Twin) -> None:
    run_any(twin, FAMILIES)
