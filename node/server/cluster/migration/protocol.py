"""The messages between the two sides of a migration. Each is a subcommand of CLUSTER SYNCSLOTS.

Source: the protocol of Valkey 9.0. Shoal's additions are used only between Shoal nodes.
"""

from __future__ import annotations

from shoal.cluster.slot_sets import ranges_of
from shoal.node.resp.writer import encode_command

ESTABLISH = b"ESTABLISH"
ACK = b"ACK"
CAPA = b"CAPA"
SNAPSHOT_EOF = b"SNAPSHOT-EOF"
REQUEST_PAUSE = b"REQUEST-PAUSE"
PAUSED = b"PAUSED"
REQUEST_FAILOVER = b"REQUEST-FAILOVER"
FAILOVER_GRANTED = b"FAILOVER-GRANTED"
FINISH = b"FINISH"
"""A Valkey primary reports the end of an import to its replicas."""

# Shoal's additions

OK_FROM_SHOAL = b"OK shoal"
"""The reply to ESTABLISH that allows the following messages. The target appends its id."""
DATABASES = b"DATABASES"
"""Ends ESTABLISH if the slots include home slots. The number of databases that the target needs follows.

A whole database moves with its home slot. Any server that does not know this option replies with a syntax
error, so none takes a home slot without its database.
"""
RDB = b"RDB"
"""The next part of the snapshot."""
SIZE = b"SIZE"
"""An argument of CAPA, followed by the memory of the slots in bytes. Other servers ignore it."""
CATCH_UP = b"CATCH-UP"
"""Ends a round of writes. The target answers with another REQUEST-PAUSE."""
FAIL = b"FAIL"
"""The target's reason for giving up, which ends with its `ErrorCode`."""
EXPORT = b"EXPORT"
"""Asks the source to start a migration, for CLUSTER MIGRATION IMPORT."""
OUTCOME = b"OUTCOME"
"""Asks the target whether the source may resume. The reply is REFUSED if it may, and PENDING otherwise.

The target appends its id to REFUSED. Any other node that has taken over its address would refuse too.
"""
REFUSED = b"REFUSED"
PENDING = b"PENDING"
SAVING = b"SAVING"
CANNOT_SAVE = b"CANNOT-SAVE"
"""SAVING or CANNOT-SAVE replaces PENDING until the target has saved the migration's last snapshot."""

WAITING_FOR_SYNC = "Waiting for a replica that is syncing"
"""A job's message, and a refusal of ESTABLISH. The source repeats its request, and tools keep waiting."""

ACK_EVERY_MS = 1000


def reply_from(node_id: str, reply: bytes) -> bytes:
    """Append the sender's ID to a reply, because another node may have taken over its address."""
    return b"%b %b" % (reply, node_id.encode())


def message(*args: bytes) -> bytes:
    return encode_command((b"CLUSTER", b"SYNCSLOTS", *args))


def request(kind: bytes, sender: str, name: str, slots: int, *more: bytes) -> bytes:
    """Encode ESTABLISH, EXPORT or OUTCOME.

    `sender` is this node's ID, `name` identifies the migration, and `slots` is a bit set. Only EXPORT is sent
    by the target.
    """
    role = b"TARGET" if kind == EXPORT else b"SOURCE"
    bounds = [b"%d" % slot for pair in ranges_of(slots) for slot in pair]
    return message(kind, role, sender.encode(), b"NAME", name.encode(), b"SLOTSRANGE", *bounds, *more)


class Selection:
    """The database in which the target runs a series of commands. Each series starts in database 0."""

    def __init__(self) -> None:
        self._database = 0

    def change_to(self, database: int) -> bytes:
        """The SELECT that a command for this database needs, if any."""
        before = self._database
        self._database = database
        return b"" if database == before else encode_command((b"SELECT", b"%d" % database))
