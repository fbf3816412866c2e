"""Frees the large containers of a dropped index a little at a time. See `KeyIndex.pieces`."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

ITEMS_PER_PIECE = 512


def in_pieces(containers: Iterable[Any]) -> list[object]:
    """Return a function for each large container, which frees a piece of it when it is called.

    Each is a list, a sorted list or a dict. No query reads a dropped index, so they can be emptied.
    """
    return [partial(_take_piece, each) for each in containers if len(each) > ITEMS_PER_PIECE]


def _take_piece(container: Any) -> list[object]:
    """Take a piece out of the container, and return it with a function for any large rest."""
    take = container.popitem if isinstance(container, dict) else container.pop
    piece = [take() for _ in range(min(len(container), ITEMS_PER_PIECE))]
    return [*in_pieces([container]), piece]
