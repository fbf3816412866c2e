"""The fencing table merges in any order and survives as text. So do the messages that changed with it."""

from __future__ import annotations

from contextlib import suppress
from functools import reduce
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cluster.layout.desired_states import LayoutNotice
from shoal.cluster.settings import Layout
from shoal.cluster.slot_owners.outdated_handoffs import is_fenced
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.fencing_table import (
    EMPTY_TABLE,
    FencingTable,
    MigrationEntry,
    ShardEntry,
    Watermark,
    floor_at,
    parse_fencing_table,
)
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.layout_status import NodeStatus
from shoal.cluster.state.markers import Term
from tests.cluster.state.sample_table import KEEPERS, RECORD, TERM, A, B

ids, numbers = st.sampled_from([A, B]), st.integers(1, 2)  # few values, so that ties are common
terms = st.builds(Term, numbers, ids)
entries = st.builds(ShardEntry, terms, st.tuples(st.just(TERM), numbers), st.frozensets(ids))
moves = st.builds(MigrationEntry, numbers, numbers, st.sampled_from(["", A]), st.integers(1, 15))
moves |= st.builds(floor_at, numbers)
additions = st.builds(
    FencingTable, st.dictionaries(ids, entries), st.tuples(moves), numbers, st.sampled_from(KEEPERS), terms
)
records = st.lists(additions, max_size=2).map(lambda parts: reduce(FencingTable.merge, parts, EMPTY_TABLE))


@pytest.mark.slow
@given(records, records, records)
def test_copies_merge_in_any_order_and_any_number_of_times(first, second, third):
    both = first.merge(second)
    assert both == second.merge(first) == both.merge(both)
    assert both.merge(third) == first.merge(second.merge(third))
    assert both.includes(first) and both.includes(second)
    assert first.includes(second) == (both == first)


@pytest.mark.slow
@given(st.lists(moves))
def test_each_slot_keeps_its_greatest_move(added):
    record = reduce(FencingTable.merge, (FencingTable(migrations=(move,)) for move in added), EMPTY_TABLE)
    for bit in (1, 2, 4, 8):
        greatest = sorted(move[:3] for move in added if move.slots & bit)[-1:]
        assert [move[:3] for move in record.migrations if move.slots & bit] == greatest


@given(st.lists(moves), st.integers(1, 3), st.integers(1, 15))
def test_a_floor_allows_no_stale_claim_and_changes_nothing_for_later_handoffs(added, floor_epoch, slots):
    record = reduce(FencingTable.merge, (FencingTable(migrations=(move,)) for move in added), EMPTY_TABLE)
    compacted = record.merge(FencingTable(migrations=(floor_at(floor_epoch),)))
    assert all(move.epoch >= floor_epoch for move in compacted.migrations)
    assert compacted.includes(record), "an agreement that is under way must still complete"
    for epoch, config_epoch, peer_shard, ignored in product(range(4), range(3), ("", A, B), ("", A)):
        claim = Handoff(A, Stage.ACCEPTED, slots, B, peer_shard, epoch), config_epoch, ignored
        if epoch >= floor_epoch:
            assert is_fenced(compacted, *claim) == is_fenced(record, *claim)
        elif is_fenced(record, *claim) or not ignored:
            assert is_fenced(compacted, *claim)


@pytest.mark.parametrize("payload", [b"", b"7", b"-7 digest", b"\xff digest"])
def test_a_damaged_watermark_is_invalid(payload):
    with pytest.raises(ValueError):
        Watermark.decode(payload)


def test_a_forgotten_member_stays_out_until_a_later_marker_names_it():
    entry = RECORD.entry(A)
    without, later = entry._replace(members=frozenset({A})), entry._replace(position=(TERM, 18))
    assert (without.merge(entry), without.merge(later)) == (without, later)


@pytest.mark.slow
@given(records)
def test_a_record_is_one_word_and_is_read_back_also_with_the_parts_of_a_later_version(record):
    (word,) = str(record).split()
    assert parse_fencing_table(word) == parse_fencing_table(f"{word};more") == record


def test_a_record_that_is_cut_short_or_has_a_foreign_character_is_invalid():
    text = str(RECORD)
    for at in range(len(text)):
        for damaged in (text[:at], *(text[:at] + char + text[at + 1 :] for char in "?\0é")):
            with pytest.raises(ValueError):
                parse_fencing_table(damaged)


def test_other_damage_raises_only_value_error():
    text = str(RECORD)
    for at in range(len(text)):
        for garbage in ("", "9" * 30, *" /,;:+-"):
            with suppress(ValueError):
                record = parse_fencing_table(text[:at] + garbage + text[at + 1 :])
                assert parse_fencing_table(str(record)) == record


def test_a_notice_and_a_status_may_have_further_fields():
    notice = LayoutNotice(B, DesiredState(TERM, B, Layout(3, 1)), A)
    assert LayoutNotice.decode(notice.encode()) == LayoutNotice.decode(notice.encode() + b" more") == notice
    status = NodeStatus("", "zone", "", "", A, 5461, 1, is_paused=True, attached_replicas=f"{A} {B}")
    assert NodeStatus.decode(status.encode()) == NodeStatus.decode(status.encode() + b"\nmore") == status
