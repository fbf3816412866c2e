"""The journals of interrupted commands expire, unless their command still runs."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest
import trio
import trio.testing

from shoal.cli.local.journal import LIFETIME_SECONDS, Journal


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "shoal-journals"


def age(folder: Path, seconds: float) -> None:
    then = time.time() - seconds
    for path in folder.iterdir():
        os.utime(path, (then, then))


def test_only_the_same_request_to_the_same_nodes_finds_a_journal(folder: Path) -> None:
    Journal("slots", ["a", "b"], "move 4").save(1)
    age(folder, LIFETIME_SECONDS / 2)
    assert Journal("slots", ["a", "b"], "move 5").read(int) is None
    assert Journal("slots", ["a", "c"], "move 4").read(int) is None
    assert Journal("slots", ["b", "a"], "move 4").read(int) == 1


@pytest.mark.parametrize("lifetimes", [2, -2], ids=["old", "clock set back"])
def test_an_expired_journal_is_ignored_and_deleted_with_all_others(folder: Path, lifetimes: int) -> None:
    journal = Journal("slots", ["a"])
    journal.save(1)
    Journal("removal", ["b"]).save(1)
    age(folder, lifetimes * LIFETIME_SECONDS)
    assert journal.read(int) is None
    assert list(folder.iterdir()) == []


def test_a_journal_lasts_as_long_as_its_work(folder: Path) -> None:
    journal = Journal("slots", ["a"])
    journal.save(1)

    async def work() -> None:
        with journal.kept_alive():
            age(folder, 2 * LIFETIME_SECONDS)
            await trio.sleep(LIFETIME_SECONDS / 2)
        assert journal.read(int) == 1
        age(folder, 2 * LIFETIME_SECONDS)
        await trio.sleep(LIFETIME_SECONDS / 2)
        assert journal.read(int) is None

    trio.run(work, clock=trio.testing.MockClock(autojump_threshold=0))
