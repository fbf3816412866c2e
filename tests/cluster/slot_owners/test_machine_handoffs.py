"""The end of a handoff in which the source, C, outranks the target, B."""

from __future__ import annotations

from dataclasses import replace

import pytest

from shoal.cluster import events as ev
from shoal.cluster.bus.messages import MessageFlag, Ping
from shoal.cluster.state import handoff_state as records
from tests.cluster.bitmaps import slots_to_bitmap
from tests.cluster.stage import B, C, Stage, member

NAME = "0" * 40


def with_record(node, stage, peer, *, owner):
    slots = {B: ((1, 1),), C: ((2, 16383),)}
    slots[owner] = ((0, 0), *slots[owner])
    members = replace(member(B, epoch=2), slots=slots[B]), replace(member(C, epoch=3), slots=slots[C])
    scene = Stage(node, members, epoch=3)
    while not scene.view.state_ok:
        scene.wait(100)
        scene.pongs(peer)
    scene.step(ev.SaveHandoff(records.Handoff(NAME, stage, 1, peer, "", epoch=1)))
    return scene


@pytest.mark.parametrize(
    ("flags", "epoch", "expected"),
    [
        (MessageFlag.IMPORTING, 2, records.Stage.GIVEN),
        (MessageFlag.IMPORTING, 3, records.Stage.GIVEN),
        (MessageFlag.IMPORTING, 4, records.Stage.TRIMMING),
        (MessageFlag.NONE, 2, records.Stage.TRIMMING),
    ],
)
def test_the_source_waits_for_a_target_that_will_outrank_it(flags, epoch, expected):
    source = with_record(C, records.Stage.LEAVING, B, owner=C)
    source.receive(B, source.ping(B, slots=slots_to_bitmap([0, 1]), config_epoch=epoch, message_flags=flags))
    assert MessageFlag.EXPORTING in source.sent(Ping, to=B)[0].header.message_flags
    assert source.view.handoffs[NAME].stage is expected


@pytest.mark.parametrize(
    ("flags", "epoch"), [(MessageFlag.EXPORTING, 4), (MessageFlag.NONE, 4), (MessageFlag.NOT_EXPORTING, 2)]
)
def test_the_target_takes_an_epoch_unless_the_source_has_finished(flags, epoch):
    target = with_record(B, records.Stage.ACCEPTED, C, owner=B)
    target.receive(C, target.ping(C, message_flags=flags))
    assert MessageFlag.IMPORTING in target.sent(Ping, to=C)[0].header.message_flags
    assert (target.view.myself.config_epoch, target.view.handoffs) == (epoch, {})


def test_a_target_that_was_suspended_takes_no_epoch_for_a_queued_packet():
    target = with_record(B, records.Stage.ACCEPTED, C, owner=B)
    target.now_ms += 60_000
    target.receive(C, target.ping(C, message_flags=MessageFlag.EXPORTING))
    assert target.view.myself.config_epoch == 2


def test_a_collision_gives_no_epoch_to_a_target_in_doubt():
    target = with_record(B, records.Stage.ACCEPTED, C, owner=B)
    target.receive(C, target.ping(C, config_epoch=2, message_flags=MessageFlag.EXPORT_IN_DOUBT))
    assert target.view.myself.config_epoch == 2
