"""Break two clusters identically, repair one with `redis-cli --cluster` and one with `shoal`, and compare.

`check` must give the same verdicts and exit status. `fix` must leave the same owners, marks, key locations
and exit status. Each situation declares where Shoal does better than redis-cli.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.cli.conftest import Outcome, shoal
from tests.cli.twins import FIRST_SLOT, State, Twin, redis_cli, running_twins
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]

SLOT = FIRST_SLOT


@dataclass(frozen=True)
class Situation:
    """A way to break a cluster, with the expected differences between the tools."""

    name: str
    arrange: Callable[[Twin], None]
    options: tuple[str, ...] = ()
    anyone_may_own: bool = False
    redis_cli_leaves_keys: bool = False
    may_converge_by_itself: bool = False


def migrating(twin: Twin) -> None:
    twin.put(0, SLOT, range(3))
    twin.mark(0, SLOT, "MIGRATING", 1)


def importing(twin: Twin) -> None:
    twin.put(0, SLOT, range(3))
    twin.mark(1, SLOT, "IMPORTING", 0)


def importing_with_more_keys(twin: Twin) -> None:
    importing(twin)
    twin.put(1, SLOT, range(3, 10))


def importing_with_fewer_keys(twin: Twin) -> None:
    importing(twin)
    twin.put(1, SLOT, range(3, 5))


def both_ends(twin: Twin) -> None:
    migrating(twin)
    twin.mark(1, SLOT, "IMPORTING", 0)


def both_ends_half_moved(twin: Twin) -> None:
    both_ends(twin)
    twin.put(1, SLOT, range(3, 10))


def several_slots(twin: Twin) -> None:
    for slot in range(SLOT, SLOT + 4):
        twin.put(0, slot, range(2))
        twin.mark(0, slot, "MIGRATING", 1)
        if slot % 2:
            twin.mark(1, slot, "IMPORTING", 0)


def third_party(twin: Twin) -> None:
    migrating(twin)
    twin.mark(2, SLOT, "IMPORTING", 0)


def several_importing(twin: Twin) -> None:
    both_ends(twin)
    twin.mark(2, SLOT, "IMPORTING", 0)


def uncovered(twin: Twin) -> None:
    for number in range(3):
        twin.node(number, "CLUSTER DELSLOTS", SLOT)


def uncovered_keys_on_one(twin: Twin) -> None:
    twin.put(1, SLOT, range(3))
    uncovered(twin)


def uncovered_keys_on_two(twin: Twin) -> None:
    twin.put(1, SLOT, range(3))
    twin.put(2, SLOT, range(10, 15))
    uncovered(twin)


def stray_keys(twin: Twin) -> None:
    twin.put(0, SLOT, range(3))
    twin.put(1, SLOT, range(5, 7))


def many_stray_keys(twin: Twin) -> None:
    twin.put(0, SLOT, range(3))
    twin.put(1, SLOT, range(5, 15))


def two_claimants(twin: Twin) -> None:
    twin.claim(1, SLOT)


def conflict(twin: Twin) -> None:
    importing(twin)
    twin.put(1, SLOT, range(2), "other")


def same_values(twin: Twin) -> None:
    importing(twin)
    twin.put(1, SLOT, range(2))


SEARCH = ("--search-multiple-owners",)
SITUATIONS = (
    Situation("healthy", lambda twin: None),
    Situation("open, migrating only", migrating),
    Situation("open, importing only", importing),
    Situation("open, importing only, more keys there", importing_with_more_keys),
    Situation("open, importing only, fewer keys there", importing_with_fewer_keys),
    Situation("open, both ends", both_ends),
    Situation("open, both ends, half moved", both_ends_half_moved),
    Situation("open, several slots", several_slots),
    Situation("open, importing on a third party", third_party),
    Situation("open, importing on two", several_importing),
    Situation("uncovered, no keys", uncovered, anyone_may_own=True),
    Situation("uncovered, keys on one node", uncovered_keys_on_one),
    Situation("uncovered, keys on two nodes", uncovered_keys_on_two),
    Situation("keys on a wrong node", stray_keys, SEARCH, redis_cli_leaves_keys=True),
    Situation("more keys on a wrong node", many_stray_keys, SEARCH, redis_cli_leaves_keys=True),
    Situation("two claimants", two_claimants, SEARCH, anyone_may_own=True, may_converge_by_itself=True),
    Situation("different values, replace", conflict, ("--replace",)),
    Situation("equal values", same_values),
)


@pytest.fixture
def twins(server_program: Path, tmp_path: Path) -> Iterator[tuple[Twin, Twin]]:
    """New for each test. After slots were moved back by force, Redis 7.0 may let a late claim win them."""
    with running_twins(server_program, tmp_path, "--enable-debug-command", "yes") as pair:
        yield pair


def verdicts(outcome: Outcome, twin: Twin) -> list[str]:
    """The lines scripts look for, nodes named by number."""
    lines = [line for line in outcome.lines if line.startswith(("[OK]", "[ERR]", "[WARNING]", ">>>"))]
    for number, address in enumerate(twin.addresses):
        lines = [line.replace(address, f"node{number}") for line in lines]
    return sorted(line for line in lines if "slots are open" not in line)


@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda situation: situation.name)
def test_check_and_fix_match_redis_cli(twins: tuple[Twin, Twin], situation: Situation) -> None:
    theirs, ours = twins
    for twin in twins:
        situation.arrange(twin)
    before = ours.state().all_keys
    if not situation.may_converge_by_itself:
        search = [option for option in situation.options if option in SEARCH]
        expected = redis_cli("check", theirs, *search)
        found = shoal("check", ours.addresses[0], *search)
        assert verdicts(found, ours) == verdicts(expected, theirs)
        assert found.status == expected.status
    expected = redis_cli("fix", theirs, *situation.options)
    done = shoal("fix", ours.addresses[0], "--yes", "--force", *situation.options)
    result, reference = ours.state(), theirs.state()
    assert result.all_keys == before, "no key is lost"
    if situation.redis_cli_leaves_keys:
        assert done.status == 0, done
        (owner,) = result.owners[SLOT]
        assert set(result.keys[owner]) == before, "all keys are with the owner"
        assert result.owners == reference.owners
    else:
        compare(result, reference, anyone_may_own=situation.anyone_may_own)
        assert done.status == (0 if situation.may_converge_by_itself else expected.status), done


def compare(result: State, reference: State, *, anyone_may_own: bool) -> None:
    """Compare two states, ignoring keys that redis-cli lost.

    redis-cli assigns the slot to the node with the most keys before it fetches the rest. If the old owner
    learns of that in between, it deletes its keys.
    """
    assert result.marks == reference.marks
    left = reference.all_keys
    assert {
        number: {key: value for key, value in keys.items() if key in left}
        for number, keys in result.keys.items()
    } == reference.keys
    if anyone_may_own:
        assert set(result.owners) == set(reference.owners)
        assert all(len(owners) == 1 for owners in result.owners.values())
    else:
        assert result.owners == reference.owners


def test_rebalance_leaves_each_node_as_many_slots_as_redis_cli_does(twins: tuple[Twin, Twin]) -> None:
    """The slots left over by rounding depend on the order of node ids, which differs."""
    theirs, ours = twins
    weights = ("1.1", "1", "0.95")  # redis-cli takes ten milliseconds for each slot that moves
    given = [
        ["--weight", *(f"{name}={weight}" for name, weight in zip(twin.ids, weights, strict=True))]
        for twin in twins
    ]
    expected = redis_cli("rebalance", theirs, *given[0])
    done = shoal("rebalance", ours.addresses[0], *given[1])
    assert done.status == expected.status == 0, done
    for number in range(3):
        counts = [
            sum(owners == [number] for owners in twin.state().owners.values()) for twin in (theirs, ours)
        ]
        assert abs(counts[0] - counts[1]) <= 2
