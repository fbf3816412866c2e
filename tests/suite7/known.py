"""Reads the known failures and compares a run with them."""

from __future__ import annotations

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from tests.suite7.output import Outcome

PATH = Path(__file__).with_name("known_failures.toml")
PLAIN_PATH = PATH.with_name("known_plain_failures.toml")


@dataclass(frozen=True, slots=True)
class Expectation:
    """A file's known failures with reasons, and how many tests redis-server passes (unit suite only)."""

    tests: int
    failures: dict[str, str]
    skipped: dict[str, str] = field(default_factory=dict)
    """Tests that are not run because they would hang, with the reasons."""
    sometimes: dict[str, str] = field(default_factory=dict)
    """Tests that may pass or fail, with the reasons."""


def expectations(*, plain: bool = False) -> dict[str, Expectation]:
    """The expectations by file. Raises ValueError if an entry has no reason."""
    found = _read(PATH)
    if plain:
        further, nothing = _read(PLAIN_PATH), Expectation(0, {})
        for name in found | further:
            usual, more = found.get(name, nothing), further.get(name, nothing)
            found[name] = Expectation(
                0,  # the suite leaves out many tests on a server that it has not started
                usual.failures | more.failures,
                usual.skipped | more.skipped,
                usual.sometimes | more.sometimes,
            )
    return found


def _read(path: Path) -> dict[str, Expectation]:
    read: dict[str, Expectation] = {}
    for name, entry in tomllib.loads(path.read_text()).items():
        lists = [entry.get(kind, {}) for kind in ("failures", "skipped", "sometimes")]
        if not all(isinstance(reason, str) and reason for reasons in lists for reason in reasons.values()):
            raise ValueError(f"{name}: a known failure without a reason")
        read[name] = Expectation(entry.get("tests", 0), *lists)
    return read


def surprises(outcome: Outcome, expected: Expectation) -> list[str]:
    """List the unexpected failures and the unexpected passes."""
    found = [
        f"unexpected failure: {name}: {why}"
        for name, why in outcome.failed.items()
        if name not in expected.failures and name not in expected.sometimes
    ]
    found += [f"unexpected pass: {name}" for name in outcome.passed if name in expected.failures]
    return found
