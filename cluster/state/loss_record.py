"""A node's latest report of discarded writes, as nodes.conf stores it."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster.state.history import Tag
from shoal.cluster.state.markers import parse_number


class LossRecord(NamedTuple):
    unix_ms: int
    tag: Tag
    text: str
    """A sentence without its subject. It has no underscore."""

    def __str__(self) -> str:
        return f"{self.unix_ms}/{self.tag.value}/{self.text.replace(' ', '_')}"


def parse_loss_record(word: str) -> LossRecord:
    """Raises ValueError."""
    unix_ms, tag, text = word.split("/", 2)
    return LossRecord(parse_number(unix_ms), Tag(tag), text.replace("_", " "))
