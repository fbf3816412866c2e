"""FORMAT EXPAND, which returns JSON as the maps, arrays and numbers of RESP3."""

from __future__ import annotations

from typing import Any

import msgspec

from shoal.node.modules.search.schema.definition import Definition
from shoal.node.modules.search.words import Words, unsupported
from shoal.plugin import Budget, Call, CommandError, Reply


def read_format(words: Words) -> bool:
    """Read the word after FORMAT, and return whether it is EXPAND."""
    if not words:
        raise CommandError("Need an argument for FORMAT")
    if (name := words.keyword()) not in (b"STRING", b"EXPAND"):
        raise unsupported(b"FORMAT " + words.previous())
    return name == b"EXPAND"


def check_expandable(call: Call, definition: Definition) -> None:
    """Refuse FORMAT EXPAND unless the client speaks RESP3 and the index is one of JSON."""
    if call.protocol != 3:
        raise CommandError("EXPAND format is only supported with RESP3")
    if not definition.is_json:
        raise CommandError("EXPAND format is only supported with JSON")


def expanded(text: bytes, budget: Budget) -> Reply:
    """Decode JSON text into a reply of maps, arrays and scalars."""
    return _reply(msgspec.json.decode(text), budget)


def _reply(value: Any, budget: Budget) -> Reply:
    """Convert a decoded JSON value to a reply. As in Redis, a boolean and a whole number become integers."""
    budget.spend()
    if isinstance(value, dict):
        return {name.encode(): _reply(each, budget) for name, each in value.items()}
    if isinstance(value, list):
        return [_reply(each, budget) for each in value]
    if isinstance(value, int | float):
        return int(value) if abs(value) < 2**63 and value == int(value) else float(value)
    return None if value is None else str(value).encode()
