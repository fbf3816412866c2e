"""Both implementations get the same bytes, split at arbitrary points, and must agree after every turn."""

from __future__ import annotations

import json
import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from shoal.node.implementation import IS_COMPILED
from tests.unit.implementations import scenario, script_grammar
from tests.unit.implementations.grammar import BY_TYPE
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


@pytest.fixture(scope="module")
def pure_outcomes():
    """A process has only one implementation, so the reference runs in another."""
    with subprocess.Popen(
        [sys.executable, "-m", scenario.__name__],
        cwd=Path(__file__).parents[3],
        env=os.environ | {"SHOAL_PURE": "1"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:

        def outcomes(*arguments):
            process.stdin.write(json.dumps(arguments).encode() + b"\n")
            process.stdin.flush()
            return pickle.load(process.stdout)

        yield outcomes


@settings(phases=[Phase.explicit, Phase.generate])
@given(seed=st.integers(0, 1 << 32))
@example(seed=46)
@example(seed=50)
@example(seed=253)
@example(seed=456)
@example(seed=6861)
@example(seed=305485)
def test_replies_data_propagation_and_statistics_are_the_same(pure_outcomes, seed):
    assert_same(scenario.outcomes(seed), pure_outcomes(seed))


@pytest.mark.parametrize("seed", range(30))
def test_they_are_the_same_when_scripts_run_the_commands(pure_outcomes, seed):
    assert_same(scenario.outcomes(seed, True), pure_outcomes(seed, True))


@pytest.mark.parametrize("seed", range(36))
def test_they_are_the_same_with_acl_users_readonly_and_transactions(pure_outcomes, seed):
    with_scripts = seed % 3 == 0
    assert_same(scenario.outcomes(seed, with_scripts, True), pure_outcomes(seed, with_scripts, True))


def assert_same(compiled_turns, pure_turns):
    for compiled, pure in zip(compiled_turns, pure_turns, strict=True):
        for name, expected in pure.items():
            assert compiled[name] == expected, (name, pure.get("reads"))


def test_the_grammar_has_every_command_with_a_compiled_handler():
    compiled = {entry.spec.name for entry in World().server.table.all_entries if entry.is_compiled}
    assert "PING" in compiled
    compiled -= {*script_grammar.COMMANDS, "MULTI"}
    assert compiled - {pattern.split()[0] for patterns in BY_TYPE.values() for pattern in patterns} == set()
