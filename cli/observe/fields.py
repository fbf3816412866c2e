"""Tolerant access to untrusted replies. A value that is missing or invalid reads as empty."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable

from shoal.cli.console.output import text_of
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply

Ask = Callable[[Command], Awaitable[Reply]]
"""Sends a command to a node. An error yields None."""

MAX_TEXT_BYTES = 1000
_NUMBER = re.compile(r"-?[0-9]{1,20}(\.[0-9]{1,20})?")


def as_list(reply: Reply) -> list[Reply]:
    return reply if isinstance(reply, list) else []


def as_map(reply: Reply) -> dict[bytes, Reply]:
    items = as_list(reply)
    pairs = zip(items[::2], items[1::2], strict=False)
    return {name: value for name, value in pairs if isinstance(name, bytes)}


def as_text(reply: Reply) -> str:
    return text_of(reply[:MAX_TEXT_BYTES]) if isinstance(reply, bytes) else ""


def as_number(value: Reply | str) -> float:
    if isinstance(value, int):
        return value
    text = value if isinstance(value, str) else as_text(value)
    return float(text) if _NUMBER.fullmatch(text) else 0
