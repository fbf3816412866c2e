"""What a node records for CLUSTER EVENTS."""

from __future__ import annotations

from shoal.cluster.machine import ClusterMachine
from shoal.cluster.state.changes import Outline, differences
from shoal.cluster.state.history import CAPACITY, REPEAT_MS, History, Kind, Note
from tests.cluster.stage import A, B, C, D, Stage
from tests.cluster.world import ClusterWorld


def notes(machine: ClusterMachine, *kinds: Kind) -> list[Note]:
    return [entry.note for entry in machine.history.since(0) if entry.note.kind in kinds]


def test_a_failover_is_recorded_in_order_with_its_reporters() -> None:
    world = ClusterWorld()
    first, second, third, *replicas = world.cluster()
    lost, slots = first.id, first.view.myself.slot_bits
    heir = next(host for host in replicas if host.view.myself.primary.id == lost)
    world.crash(first)
    world.until(lambda: second.sees(heir).is_primary and third.sees(heir).is_primary)
    order = [Kind.PFAIL, Kind.FAIL, Kind.VOTE, Kind.FAILOVER]
    for voter in (second, third):
        recorded = notes(voter.machine, *order)
        assert [note.kind for note in recorded] == order
        assert recorded[-1] == Note(Kind.FAILOVER, heir.id, f"{heir.id} took over from {lost}", slots)
    verdicts = [note.text for host in (second, third, *replicas) for note in notes(host.machine, Kind.FAIL)]
    assert f"{lost} has failed, as reported by {', '.join(sorted([second.id, third.id]))}" in verdicts


def test_a_refused_vote_has_its_reason() -> None:
    stage = Stage(B)
    stage.request(D, 6)
    (note,) = notes(stage.machine, Kind.VOTE, Kind.VOTE_REFUSED)
    assert note == Note(Kind.VOTE_REFUSED, D, f"{B} refused {D} in epoch 6: its master is up")


def test_changes_of_slots_name_both_owners() -> None:
    before = {A: Outline("a:1", "", 1, 0b0011), B: Outline("b:1", "", 2, 0b0100)}
    after = {B: Outline("b:2", "", 3, 0b1101), C: Outline("c:1", B, 0, 0)}
    assert [(note.text, note.slots) for note in differences(before, after)] == [
        (f"{B} changed its address from b:1 to b:2", 0),
        (f"{B} has config epoch 3", 0),
        (f"{B} received slots from {A}", 0b0001),
        (f"{B} claimed slots", 0b1000),
        (f"{C} joined the cluster", 0),
        (f"{C} became a replica of {B}", 0),
        (f"Former slots of {A} have no owner", 0b0010),
        (f"{A} was removed from the cluster", 0),
    ]


def test_repetitions_displace_nothing() -> None:
    history, count = History(), 2 * CAPACITY
    history.add(Note(Kind.FAIL, A, "failed"), 0)
    for slot in range(count):
        history.add(Note(Kind.SLOTS, A, "moved", 1 << slot), slot)
    _, moved = history.since(0)
    assert (moved.id, moved.first_ms, moved.last_ms, moved.note.slots) == (2, 0, count - 1, 2**count - 1)
    assert history.since(moved.cursor - 1) == [moved]
    assert history.since(moved.cursor) == []
    history.add(Note(Kind.SLOTS, A, "moved", 1), count + REPEAT_MS)
    assert len(history.since(0)) == 3


def test_the_oldest_entries_are_dropped() -> None:
    history = History()
    for number in [*range(2 * CAPACITY), 0]:
        history.add(Note(Kind.BUS, A, str(number)), 0)
    assert [int(entry.note.text) for entry in history.since(0)] == [*range(CAPACITY + 1, 2 * CAPACITY), 0]
