"""The one place that recognizes another server's error by its English text.

Decide by an error code wherever there is one: the first word of a reply, or an `ErrorCode`. A text belongs
here only if Redis, Valkey or an earlier release of Shoal sends it without a code of its own.
"""

from __future__ import annotations

import re
from enum import Enum

from shoal.support.error_codes import ErrorCode, split_code


class KnownError(Enum):
    """Replies whose code is only ERR. Shoal sends them in Redis's words, which clients match too."""

    UNKNOWN_SUBCOMMAND = r"(?i)unknown subcommand"

    def matches(self, error: object) -> bool:
        """Whether an error reply, or an exception that quotes it, is this one."""
        return re.search(self.value, str(error)) is not None


_MIGRATION_FAILURES = (
    # A message may quote the peer's reply, so a code can stand anywhere in it.
    (ErrorCode.DENIED, r"\b(NOAUTH|NOPERM|WRONGPASS) |without any password"),
    (ErrorCode.UNSUPPORTED, r"ERR [Uu]nknown (sub)?command|only allowed for internal clients"),
    (ErrorCode.FAILED, r"Target node (has keys|cannot take database|is a witness)"),
    (ErrorCode.NOT_READY, r"during handshake|Failed to AUTH|not in sync|opened with CLUSTER SETSLOT"),
    (ErrorCode.INTERRUPTED, r"[Cc]onnect|failover|Timed out|no longer owned|AUTH command"),
)
"""The first match counts."""


def code_of_migration_failure(message: str) -> ErrorCode:
    """Classify a failed migration whose server gives no code. It may quote a peer that has appended one."""
    text, appended = split_code(message)
    if appended is not None:
        return appended
    for code, pattern in _MIGRATION_FAILURES:
        if re.search(pattern, text):
            return code
    return ErrorCode.FAILED
