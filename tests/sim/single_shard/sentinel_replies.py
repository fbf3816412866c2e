"""Reads the replies and events of the Sentinel protocol."""

from __future__ import annotations


def as_map(words: list[str]) -> dict[str, str]:
    return dict(zip(words[::2], words[1::2], strict=True))


def place(node) -> str:
    return f"{node.host} {node.address[1]}"
