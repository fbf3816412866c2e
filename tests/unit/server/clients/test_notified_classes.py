"""The notifier may leave out only the classes of events that a subscription cannot receive."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from shoal.node.dataset.algorithms.glob import compile_glob
from shoal.node.server.clients.keyspace_notifications import CLASS_OF, classes_heard
from shoal.node.server.state.client_state import Kind

PIECES = [
    "__key",
    "__keyevent@",
    "__keyspace@",
    "_",
    "*",
    "?",
    "[_s]",
    "\\",
    "0",
    "__:",
    "set",
    "del",
    "x",
    "h",
]
CHANNELS = [
    (channel.encode(), letter)
    for event, letter in [*CLASS_OF.items(), ("json.set", "d")]
    for channel in (f"__keyevent@0__:{event}", "__keyspace@0__:set")
]


@given(
    st.lists(st.sampled_from(PIECES), max_size=5).map("".join)
    | st.builds("__keyevent@{}__:{}".format, st.sampled_from("0*?"), st.sampled_from(PIECES))
)
def test_every_class_that_a_subscription_matches_is_observed(text):
    name = text.encode()
    for kind, matches in (Kind.PATTERN, compile_glob(name)), (Kind.CHANNEL, name.__eq__):
        assert {letter for channel, letter in CHANNELS if matches(channel)} <= set(classes_heard(kind, name))
