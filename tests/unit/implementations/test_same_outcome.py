"""Both implementations get the same bytes, split at arbitrary points, and must agree after every turn."""

from __future__ import annotations

from itertools import groupby
from random import Random

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from shoal.node.dataset.observers import Change
from shoal.node.implementation import IS_COMPILED
from tests.unit.dataset.observing import observe
from tests.unit.implementations import scenario, situations
from tests.unit.implementations.grammar import BY_TYPE, KEYS, command
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


@pytest.mark.slow
@settings(phases=[Phase.explicit, Phase.generate])
@given(seed=st.integers(0, 1 << 32))
@example(seed=46)
@example(seed=50)
@example(seed=253)
@example(seed=456)
@example(seed=1088)
@example(seed=6861)
@example(seed=305485)
def test_replies_data_propagation_and_statistics_are_the_same(pure, seed):
    pure.compare(scenario.outcomes, seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_they_are_the_same_when_scripts_run_the_commands(pure, seed):
    pure.compare(scenario.outcomes, seed, True)


@pytest.mark.smoke
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(36))
def test_they_are_the_same_with_acl_users_readonly_and_transactions(pure, seed):
    with_scripts = seed % 3 == 0
    pure.compare(scenario.outcomes, seed, with_scripts, True)


@pytest.mark.slow
@pytest.mark.parametrize("name", situations.SITUATIONS)
def test_whole_nodes_send_and_store_the_same(pure, name):
    """Any change of the grammar changes what a seed does. So seeds are added until all evidence is seen."""
    missing = situations.SITUATIONS[name].evidence
    for seed in range(8):
        outcomes = repr(pure.compare(situations.outcomes, name, seed))
        if not (missing := [text for text in missing if text not in outcomes]):
            break
    assert missing == []


def test_the_grammar_has_every_command_with_a_compiled_handler():
    from shoal.node.commands.native.handlers import HANDLERS

    compiled = {name.partition("|")[0] for name in HANDLERS}
    assert "PING" in compiled
    assert compiled - {pattern.split()[0] for patterns in BY_TYPE.values() for pattern in patterns} == set()


@pytest.mark.slow
@pytest.mark.parametrize("kind", BY_TYPE)
def test_a_compiled_handler_tells_watchers_and_observers_the_same_as_the_python_one(kind):
    rng, keys = Random(kind), [key.encode() for names in KEYS.values() for key in names]
    compiled, reference = World().client(), World().client()
    reference.server.gates.has_monitors = True  # leaves every command to Python
    events = []
    for client in (compiled, reference):
        observe(
            client.server.keyspace,
            lambda e: events.append((e.key, e.change, e.name)),
            *set(Change) - {Change.MISSED, Change.FIELDS_WRITTEN},
        )
    for _ in range(3000):
        request, told = command(rng, BY_TYPE[kind]), []
        for client in (compiled, reference):
            for key in keys:
                client.session.watch(key)
            client.send(request)
            client.server.blocked.forget(client.session)
            client.session.out.clear()
            client.session.out_bytes = 0
            told.append((client.session.watched_changed, [event for event, _ in groupby(events)]))
            events.clear()
            client.session.watched_changed = False
        assert told[0] == told[1], request
    assert compiled.server.statistics.commands == reference.server.statistics.commands > 2000
