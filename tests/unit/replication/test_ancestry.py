"""What one copy of a dataset has and another lacks, where no backlog can tell."""

from __future__ import annotations

import pytest

from shoal.node.replication.ancestry import (
    POSSIBLE,
    UNCOUNTED,
    UNMEASURED,
    LastWrites,
    Loss,
    Segment,
    compare,
    format_last_writes,
    format_segments,
    parse_last_writes,
    parse_segments,
)

LAST_WRITES = LastWrites("a", 100, (130, 160))


@pytest.mark.parametrize(
    ("ours", "theirs", "loss"),
    [
        ([Segment("a", 200, 100)], Segment("a", 100, 100), None),
        ([Segment("a", 200, 160)], Segment("a", 100, 100), Loss(size=60)),
        ([Segment("a", 200, 160)], Segment("a", 100, 100, tail=2), POSSIBLE),
        ([Segment("a", 100, 100, tail=2)], Segment("a", 160, 160), None),
        ([Segment("a", 100, 100, tail=5)], Segment("a", 160, 160), Loss(3)),
        ([Segment("a", 70, 70, tail=5)], Segment("a", 160, 160), POSSIBLE),
        ([Segment("a", 190, 190, tail=5)], Segment("a", 160, 160), Loss(5, 30, is_partial=True)),
        ([Segment("a", 114, 100, tail=5)], Segment("a", 100, 100, tail=4), Loss(1)),
        ([Segment("a", 100, 100), Segment("b", 0)], Segment("a", 100, 100), None),
        ([Segment("a", 100, 100), Segment("b", 0, tail=UNCOUNTED)], Segment("a", 100, 100), UNMEASURED),
    ],
    ids=[
        "only pings",
        "exact offsets",
        "their AOF may have the writes",
        "our AOF ends at the fork",
        "our AOF ends after the fork",
        "our last record is too old",
        "our last record is after the fork",
        "two AOFs",
        "a restart without writes",
        "writes without a backlog",
    ],
)
def test_a_loss_is_as_exact_as_the_offsets_allow(ours, theirs, loss):
    assert compare(ours, theirs, LAST_WRITES, lambda *span: None) == loss


def test_the_text_forms_round_trip():
    segments = [Segment("a", 9, 7, UNCOUNTED), Segment("b", 20, marker=(2, 5))]
    assert parse_segments(format_segments(segments)) == segments
    assert parse_last_writes(format_last_writes(LAST_WRITES)) == LAST_WRITES


@pytest.mark.parametrize("text", [b"", b"a", b"a:x:1:0", b"\xff:1:1:0"])
def test_invalid_text_counts_as_absent(text):
    assert parse_segments(text) == []
    assert parse_last_writes(text) == LastWrites()
