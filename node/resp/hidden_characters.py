"""Explains why a line that looks correct was rejected. Pasted text often contains invisible characters."""

from __future__ import annotations

import unicodedata

_CONTROL_NAMES = {"\x1b": "ESCAPE", "\t": "TAB", "\ufeff": "BYTE ORDER MARK"}
_HIDDEN_CATEGORIES = ("Cc", "Cf", "Zs", "Zl", "Zp")
_LOOKALIKES = "‘’“”„‐‑–—−"
"""Word processors replace quotes and hyphens with these."""


def hint(line: str, separators: str) -> str | None:
    """A sentence about the first invisible or misleading character that is not one of the separators."""
    for column, character in enumerate(line, start=1):
        is_hidden = unicodedata.category(character) in _HIDDEN_CATEGORIES and character not in separators
        if is_hidden or character in _LOOKALIKES:
            name = _CONTROL_NAMES.get(character) or unicodedata.name(character, "a control character")
            return f"Column {column} holds U+{ord(character):04X} ({name}); type the line again as plain text"
    return None
