"""The one place that recognizes another server's error by its English text.

Decide by an error code wherever there is one: the first word of a reply, or an `ErrorCode`. A text belongs
here only if Redis or Valkey sends it without a code of its own, or a node of the previous release does.
"""

from __future__ import annotations

import re
from enum import Enum

from shoal.support.error_codes import ErrorCode, split_code


class KnownError(Enum):
    """Errors that share their first word with others. Each value is a regular expression."""

    # Shoal sends these in Redis's words, which clients match too.
    UNKNOWN_COMMAND = r"ERR unknown command"
    UNKNOWN_SUBCOMMAND = r"(?i)unknown subcommand"
    SYNTAX = r"syntax error"
    UNKNOWN_OPTION = r"syntax error|wrong number of arguments"
    COMMAND_DENIED = r"permissions to run"
    """NOPERM for the command itself, and not for one of its keys."""
    NO_PASSWORD_SET = r"without any password"
    PASSWORD = r"password"
    LOGIN_REFUSED = r"NOAUTH|WRONGPASS|NOPERM|Unable to AUTH"
    OLD_NOAUTH = r"^-ERR operation not permitted"
    """What Redis said before it had NOAUTH."""
    TOO_MANY_CLIENTS = r"max number of clients"
    NO_SUCH_CLIENT = r"^-ERR No such "
    """CLIENT KILL knows neither the address nor the user."""
    SAVE_IN_PROGRESS = r"in progress"
    """A snapshot or an AOF rewrite is running."""
    NO_CONFIG_FILE = r"running without a config file"
    CLUSTER_DISABLED = r"cluster support disabled"
    ONLY_DATABASE_0 = r"^ERR SELECT is not allowed in cluster mode$"
    UNKNOWN_NODE = r"Unknown node"
    IS_OWN_PRIMARY = r"my master"
    """A replica cannot forget its primary."""
    NOT_A_PRIMARY = r"only with masters"
    PEER_IS_NOT_A_PRIMARY = r"Target node is not a master"
    """SETSLOT names a replica, as the source or as the target."""
    ALREADY_OWNER = r"already the owner"
    SLOT_HAS_KEYS = r"still hold keys"
    REPEATED_STREAM_COMMAND = r"^BUSYGROUP|ID specified in XADD is equal or smaller"
    PAYLOAD_VERSION = r"^ERR DUMP payload version"
    PAYLOAD_FORMAT = r"^ERR (Bad data format|Unsupported)"
    LIBRARY_TOO_SLOW = r"FUNCTION LOAD timeout"
    MODULE_CANNOT_COPY = r"not supported for this module key"
    IMPORT_OUT_OF_MEMORY = r"\(OOM\)"
    REPLICA_IS_SYNCING = r"Waiting for a replica that is syncing"
    """An atomic migration starts when the sync has ended."""
    MIGRATION_CANCELLED = r"gave up: cancelled$|due to user request"
    """A client has cancelled an atomic migration on its target. The second text is Redis's."""
    BUSY_FOR_NOW = r"^(LOADING|BUSY|TRYAGAIN) "

    # The tool says these of a node that it cannot use, the second in OpenSSL's words.
    PASSWORD_MISMATCH = r"wants a password|has no password"
    BAD_CERTIFICATE = r"certificate verify failed"

    # Hosted services have their own words for this.
    CROSS_SLOT = r"(?i)CROSS.?SLOT|same (hash )?(slot|shard|node)"

    # Only Redis sends this.
    SLOT_IN_ATOMIC_MIGRATION = r"in an active atomic slot migration|pending trim job for slot"
    """SETSLOT names a slot whose keys an atomic migration is moving or deleting."""

    # The previous release matches these too, so their wording cannot change at once.
    NOT_ON_PLAIN_PORT = r"is not available on the plain port"
    REPLICA_LACKS_DIRECTIVE = r"Can't SYNC: the replica needs"
    SHARED_STATE_IS_OFF = r"^ERR cluster-shared-state is off"

    def matches(self, error: object) -> bool:
        """Whether an error reply, or an exception that quotes it, is this one."""
        text = error.decode("latin-1") if isinstance(error, bytes) else str(error)
        return re.search(self.value, text) is not None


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
