"""The text forms of hellos, notices and promises."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from shoal.cluster.layout.desired_states import LayoutNotice
from shoal.cluster.layout.hello import Hello, Phase
from shoal.cluster.settings import Layout, Seed
from shoal.cluster.state.bootstrap_plans import BootstrapPlan, Endpoint, Promises
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.markers import Term

A, B, LAYOUT = "a" * 40, "b" * 40, Layout(1, 1)
SPEC = DesiredState(Term(2, A), "c" * 40, LAYOUT)
PLAN = BootstrapPlan(
    Term(2, A), "c" * 40, LAYOUT, (Endpoint(A, "::1", 1, 2, 0), Endpoint(B, "host.example", 3, 4, 5))
)
ADDRESSES, PROMISES = frozenset({Seed("::1", 2), Seed("10.0.0.1", 4)}), Promises(Term(3, B), (PLAN, PLAN))
MESSAGES = [
    Hello(Phase.EMPTY, None, LAYOUT, "zone", False, ADDRESSES, PROMISES, PLAN, "it waits", ("::1", "a", "b")),
    Hello(Phase.MEMBER, SPEC, None, "", True, None, Promises(), None, ""),
    LayoutNotice(B, SPEC, A),
]


@pytest.mark.parametrize("message", MESSAGES)
def test_a_message_is_read_back_also_with_the_fields_of_a_later_version(message):
    assert type(message).decode(message.encode()) == message
    assert type(message).decode(message.encode() + b"\nmore") == message


@pytest.mark.parametrize("message", MESSAGES)
def test_a_damaged_message_raises_only_value_error(message):
    rng, data = Random(0), message.encode()
    for at in range(len(data)):
        for damaged in (data[:at], data[:at] + bytes([rng.choice(b"\n /,;-x9\0\xff")]) + data[at + 1 :]):
            with suppress(ValueError):
                type(message).decode(damaged)
