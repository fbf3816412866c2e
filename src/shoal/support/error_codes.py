"""The codes that say why a slot migration has failed, and so what its caller does next.

The first word of an error reply cannot carry them, because programs expect that of Redis and Valkey. So a
status has its code in a field of its own, and a message to another node ends with it in brackets. Other
servers treat that as a part of the text. Their own texts get a code in error_texts.py.
"""

from __future__ import annotations

import re
from enum import Enum


class ErrorCode(Enum):
    """The values are sent to other nodes and to tools, so they never change."""

    UNSUPPORTED = "UNSUPPORTED"
    """A server lacks the protocol."""
    DENIED = "DENIED"
    """A login has failed, or its user lacks a permission."""
    NOT_READY = "NOTREADY"
    """The same request may succeed later, for example once a replica has synced."""
    INTERRUPTED = "INTERRUPTED"
    """A connection broke or timed out, or a shard has failed over."""
    FAILED = "FAILED"
    """Any other cause. A retry would not help."""


_find_suffix = re.compile(r" \[code ([A-Z]+)\]$").search


def parse_code(name: str) -> ErrorCode:
    """Return the code with this name. One from a later release counts as FAILED."""
    try:
        return ErrorCode(name)
    except ValueError:
        return ErrorCode.FAILED


def append_code(text: str, code: ErrorCode) -> str:
    return f"{text} [code {code.value}]"


def split_code(message: str) -> tuple[str, ErrorCode | None]:
    """Undo `append_code`. The code is None if the sender has appended none."""
    suffix = _find_suffix(message)
    if suffix is None:
        return message, None
    return message[: suffix.start()], parse_code(suffix[1])
