"""A handoff meets a failure, and also a second failure, a later handoff or another node's epoch."""

from __future__ import annotations

import pytest

from shoal.cluster.bus.messages import MessageFlag
from shoal.cluster.slot_owners import outdated_handoffs
from tests.sim.absences.story import Story
from tests.sim.absences.trial import KEY
from tests.sim.harness.probes import probe


@pytest.mark.parametrize("stage", ["accepted", "claimed"])
def test_a_handoff_to_the_successor_does_not_revive_an_old_record(stage):
    story = Story(0, (3, 0))
    story.interrupt(story.target.kill, at=stage)
    story.move_and_write(story.next_target, story.source)
    story.watch(story.next_target, {"accepted": [story.next_target.kill]})
    story.move(story.source, story.next_target, (2, 2))
    story.target.start()
    story.wait()
    story.next_target.start()
    assert story.settled_value() == "new"


def is_source_in_doubt(context, handoff):
    return outdated_handoffs._source_says(context, handoff, MessageFlag.EXPORT_IN_DOUBT)


@pytest.mark.parametrize("seed", [10, 13])
def test_the_word_of_a_replaced_source_does_not_count(seed):
    story = Story(seed, (3, 0), replicas_migrate=True)
    story.interrupt(story.source.kill, story.target.kill, at="accepted")
    story.move_and_write(story.next_target, story.next_source)
    story.cluster.network.cut([story.source.host, story.target.host], [story.next_source.host])
    with probe(outdated_handoffs, "unheard", is_source_in_doubt) as hits:
        story.source.start()
        story.target.start()
        story.wait()
    assert hits
    story.cluster.network.heal()
    assert story.settled_value() == "new"


def test_a_replaced_target_neither_serves_nor_wins_the_slots_of_a_source_that_is_down():
    story = Story(0)
    story.interrupt(story.target.kill, rival=story.third)
    story.move_and_write(story.next_target, story.source)
    story.source.kill()
    story.next_source.kill()
    story.target.start()
    story.wait()
    assert story.cluster.ask_all(story.target, [("GET", KEY)]) != ["old"]
    story.source.start()
    assert story.settled_value() == "new"


def test_a_replaced_source_does_not_take_the_slots_from_its_successor():
    story = Story(0, (0, 3))
    story.interrupt(story.source.kill, story.target.kill, at="given")
    story.move_and_write(story.next_target, story.next_source)
    story.next_source.kill()
    story.source.start()
    story.wait()
    story.next_source.start()
    assert story.settled_value() == "new"


@pytest.mark.parametrize("own_slots", [(3, 3), (0, 0)], ids=["some", "all"])
@pytest.mark.parametrize("lost", ["source", "target", "source target"])
def test_a_handoff_ends_without_primaries_that_took_the_same_epoch(lost, own_slots):
    def has_collision(seed):
        story = Story(seed, own_slots)
        epochs = set()

        def record_epochs():
            epochs.update(node.view.myself.config_epoch for node in (story.source, story.target))

        kills = [getattr(story, name).kill for name in lost.split()]
        story.interrupt(record_epochs, *kills, rival=story.source)
        assert story.settled_value() == "old"
        return len(epochs) == 1

    assert any(map(has_collision, range(60)))
