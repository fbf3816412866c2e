"""The vector of last PONGs: its format, and when a node believes it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from shoal.cluster.bus.extensions import (
    MalformedPacket,
    decode_extensions,
    encode_pong_times,
    take_pong_times,
)
from shoal.cluster.bus.messages import Extensions, PongTimes
from shoal.cluster.bus.versions import Version
from shoal.cluster.bus.wire import decode, encode
from shoal.cluster.membership import pong_times
from tests.cluster.stage import A, B, C, Stage

VECTOR = PongTimes(2**64 - 1, (0, 17_000_000_000))


@pytest.mark.parametrize("extensions", [Extensions(), Extensions(hostname="a", shard_id=A)])
def test_the_times_survive_the_wire(extensions):
    ping = replace(Stage(A).ping(B), extensions=extensions, pong_times=VECTOR)
    assert decode(encode(ping)) == ping


def test_the_decoder_of_earlier_releases_skips_the_times():
    assert decode_extensions(encode_pong_times(VECTOR), 1) == Extensions()


@pytest.mark.parametrize("length", [0, 8, 20, 40])
def test_a_wrong_length_is_refused(length):
    with pytest.raises(MalformedPacket):
        take_pong_times(length.to_bytes(4) + encode_pong_times(VECTOR)[4:])


@pytest.mark.parametrize("doubt", ["", "other members", "short", "future", "pending ping", "reported"])
def test_a_time_counts_only_without_a_doubt(doubt):
    stage = Stage(A)
    roster = stage.view.roster()
    node = stage.view.nodes[C]
    node.contact.pong_received_ms = old_ms = stage.now_ms - 400
    node.contact.ping_sent_ms = stage.now_ms if doubt == "pending ping" else 0
    node.failure.reports = {B: stage.now_ms} if doubt == "reported" else {}
    time = stage.now_ms // 100 + 10 * (doubt == "future")
    times = (time,) * (len(roster.members) - (doubt == "short"))
    vector = PongTimes(roster.digest + (doubt == "other members"), times)
    stage.receive(B, replace(stage.ping(B), pong_times=vector))
    assert node.contact.pong_received_ms == (old_ms if doubt else time * 100)


@pytest.mark.parametrize("is_shoal", [False, True])
def test_only_shoal_gets_the_times(monkeypatch, is_shoal):
    monkeypatch.setattr(pong_times, "MIN_NODES", 2)
    view = Stage(A).view
    view.nodes[B].contact.version = Version.SHARD_RECORDS if is_shoal else Version.FOREIGN
    assert (pong_times.build(view, view.nodes[B]) is not None) == is_shoal
