"""The values of durable mode: their quorums and their text."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cluster.state.markers import Marker, Members, Term, parse_marker
from shoal.cluster.state.term_state import TermStatus

IDS = [letter * 40 for letter in "abcde"]
A, B = IDS[:2]
ids = st.sampled_from(IDS)
numbers = st.integers(0, 10**18 - 1)
terms = st.builds(Term, numbers, ids)
members = st.builds(Members, st.frozensets(ids, min_size=1), st.integers(2, 5))


@given(members)
def test_every_takeover_quorum_overlaps_with_every_write_quorum(members):
    groups = [set(group) for size in range(6) for group in combinations(IDS, size)]
    writers = [group for group in groups if members.is_write_quorum(group, set(IDS))]
    voters = [group for group in groups if members.is_takeover_quorum(group)]
    assert writers and voters
    assert all(one & other & members.ids for one in writers for other in voters)


def test_the_stored_form_of_a_marker():
    text = f"7/2-{A}/{B}/2:{A}/2:{A}+{B}"
    marker = Marker(7, Term(2, A), B, (Members(frozenset([A]), 2), Members(frozenset([A, B]), 2)))
    assert (parse_marker(text), str(marker)) == (marker, text)
    assert parse_marker("8", marker) == marker._replace(sequence=8)


@pytest.mark.parametrize(
    "text", ["", "7", f"7/2-{A}/{B}", f"-7/2-{A}/{B}/2:{A}", f"7/2-{A}/{B}/2:", "9" * 5000]
)
def test_a_malformed_marker_is_refused(text):
    with pytest.raises(ValueError, match=r"values|members|valid"):
        parse_marker(text)


@given(ids, terms, st.tuples(terms, numbers), members, st.tuples(*[st.booleans()] * 3))
def test_a_status_survives_the_bus(shard, promised, position, members, flags):
    status = TermStatus(shard, promised, position, members.ids, *flags)
    assert TermStatus.decode(status.encode() + b" later-field") == status
