"""Runs scenarios in pure Python. A process has only one implementation, so this takes another process."""

from __future__ import annotations

import gc
import pickle
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import zip_longest
from pathlib import Path

from shoal.node import builtin_commands
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.monitoring import meter
from tests.sanitize import without_sanitizers

Outcome = dict[str, object]
Scenario = Callable[..., Iterable[Outcome]]


class DifferenceError(AssertionError):
    """Describes the first step at which the implementations disagree."""


class Reference:
    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def compare(self, scenario: Scenario, *arguments: object) -> list[Outcome]:
        """Run a scenario in both implementations. Returns its outcomes, or raises DifferenceError."""
        pickle.dump((scenario, arguments), self._process.stdin)
        self._process.stdin.flush()
        try:
            compiled_steps = list(scenario(*arguments))
        finally:
            pure_steps = pickle.load(self._process.stdout)
        for step, (compiled, pure) in enumerate(zip_longest(compiled_steps, pure_steps, fillvalue={})):
            if compiled != pure:
                lines = [f"Step {step} of {arguments!r:.100} differs."]
                for name in compiled | pure:
                    if compiled.get(name) != pure.get(name):
                        lines += _describe(name, repr(compiled.get(name)), repr(pure.get(name)))
                lines += [f"client {client} sent {data}" for client, data in pure.get("reads", ())]
                raise DifferenceError("\n".join(lines))
        return compiled_steps


def _describe(name: str, compiled: str, pure: str) -> list[str]:
    at = next((at for at, (one, other) in enumerate(zip_longest(compiled, pure)) if one != other), 0)
    shown = slice(max(at - 150, 0), at + 250)
    return [f"{name}:", f"  compiled: {compiled[shown]}", f"  pure:     {pure[shown]}"]


@contextmanager
def start() -> Iterator[Reference]:
    with subprocess.Popen(
        [sys.executable, "-m", __name__],
        cwd=Path(__file__).parents[3],
        env=without_sanitizers() | {"SHOAL_PURE": "1"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        yield Reference(process)


def _serve() -> None:
    assert not IS_COMPILED
    meter.EXACT_PER_TICK = sys.maxsize
    gc.set_threshold(50_000, 10, 100)  # as in tests/conftest.py
    builtin_commands.load()
    gc.freeze()
    while sys.stdin.buffer.peek():
        scenario, arguments = pickle.load(sys.stdin.buffer)
        try:
            steps = list(scenario(*arguments))
        except Exception:
            steps = [{"exception": traceback.format_exc()[-250:]}]
            traceback.print_exc()
        pickle.dump(steps, sys.stdout.buffer)
        sys.stdout.flush()


if __name__ == "__main__":
    _serve()
