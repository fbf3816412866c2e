"""Positions, the order and the text of shard records, and what becomes of the variables of Shoal 0.6."""

from itertools import pairwise

import pytest

from shoal.cluster import exchange
from shoal.cluster.bus.messages import FailoverAuthAck, MessageFlag, Module
from shoal.cluster.bus.versions import CURRENT, Version
from shoal.cluster.bus.wire import decode, encode
from shoal.cluster.nodes_conf.config_file import format_config, parse_config
from shoal.cluster.state.positions import Order, StreamPosition, compare
from shoal.cluster.state.saved import restore_view, saved_config
from shoal.cluster.state.shard_records import (
    MODULE_ID,
    ShardRecord,
    format_records,
    parse_records,
)
from shoal.node.replication.ancestry import Segment
from tests.cluster.stage import A, B, D, Stage

OLD_ID, NEW_ID, SHARD = "1" * 40, "2" * 40, "5" * 40
RECORD = ShardRecord(SHARD, 3, 7, A, StreamPosition(OLD_ID, 100), is_closed=True, is_saved=False)
SHOAL = MessageFlag.EXT_DATA | MessageFlag.TRACKS_DATA_AGE


@pytest.mark.parametrize(
    ("ancestry", "order"),
    [
        ([Segment(OLD_ID, 100)], Order.COVERS),
        ([Segment(OLD_ID, 114), Segment(NEW_ID, 0)], Order.COVERS),
        ([Segment(OLD_ID, 100, tail=3)], Order.COVERS),
        ([Segment(OLD_ID, 99)], Order.BEHIND),
        ([Segment(OLD_ID, 99), Segment(NEW_ID, 5000)], Order.BEHIND),
        ([Segment(OLD_ID, 99, tail=3)], Order.UNKNOWN),
        ([Segment(NEW_ID, 5000)], Order.UNKNOWN),
        ([], Order.UNKNOWN),
    ],
)
def test_only_an_offset_under_the_same_id_covers_a_position(ancestry, order):
    assert compare(ancestry, RECORD.position) is order


def test_a_later_epoch_beats_a_later_serial_number_and_an_open_record_wins_a_tie():
    versions = [RECORD, RECORD._replace(is_closed=False), RECORD._replace(serial=8), RECORD._replace(epoch=4)]
    for earlier, later in pairwise(versions):
        assert later.is_newer_than(earlier) and not earlier.is_newer_than(later)


def test_records_survive_their_text_form():
    records = RECORD, RECORD._replace(is_closed=False, is_saved=True)
    assert parse_records(format_records(records)) == records


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xff ",
        b"a/b ",
        f"{RECORD}".encode(),
        f"{RECORD} x".encode(),
        f"{RECORD._replace(epoch=99)} ".encode(),
    ],
)
def test_a_malformed_record_and_one_from_an_epoch_to_come_are_ignored(payload):
    stage = Stage(B)
    stage.receive(A, Module(stage.header(A), MODULE_ID, exchange.REPORT, payload))
    assert SHARD not in stage.view.records


@pytest.mark.parametrize(
    ("flags", "number", "version"),
    [
        (MessageFlag.EXT_DATA, 0, Version.FOREIGN),
        (MessageFlag.EXT_DATA, CURRENT, Version.FOREIGN),
        (SHOAL, 0, Version.UNSUPPORTED),
        (SHOAL, CURRENT, CURRENT),
        (SHOAL, 255, CURRENT),
    ],
)
def test_a_header_shows_the_version_of_its_sender(flags, number, version):
    header = Stage(B).header(A, message_flags=flags, version_number=number)
    assert decode(encode(FailoverAuthAck(header))).header.version is version


# --- Shoal 0.6 -----------------------------------------------------------------------------------------


def view_of_release(variables):
    text = (
        f"{A} 10.0.0.1:7000@17000,,shard-id={SHARD} master - 0 0 1 connected 0-8191\n"
        f"{B} 10.0.0.2:7000@17000,,shard-id={'6' * 40} myself,master - 0 0 2 connected 8192-16383\n"
        f"{D} 10.0.0.4:7000@17000,,shard-id={SHARD} slave {A} 0 0 1 connected\n"
        f"vars currentEpoch 5 lastVoteEpoch 5 {variables}\n"
    )
    return restore_view(parse_config(text.encode()), 1)


@pytest.mark.parametrize(
    "variables",
    [
        f"finalOffsets {A}/90 missedOffsets {D}/53",
        f"missedOffsets {D}/53 resumedOffset 7 primaryUnconfirmed 1",
        f"finalOffsets {A}/90 mayHaveWon {D}",
        f"shardRecords {SHARD}/1/0/{A}//90/0/1/0",
    ],
)
def test_what_no_leader_has_recorded_is_dropped_at_load(variables):
    view = view_of_release(variables)
    assert not view.records and view.nodes[D].primary is view.nodes[A]
    assert variables.split()[0].encode() not in format_config(saved_config(view))
