"""Sends a pipeline that is written as one line, and returns the raw replies."""

from __future__ import annotations

from tests.differential.twin import Ours, encoded


def ask(ours: Ours, lines: str) -> bytes:
    return ours.ask(encoded([tuple(line.encode().split()) for line in lines.split(";")]))
