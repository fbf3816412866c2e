"""Describes a command for the test process that owns this embedded node.

`Received` in `cli/embedded/rules.py` explains the fields.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice, pairwise
from typing import Any

from shoal.cluster.slots import key_slot
from shoal.node.commands.generic.sort import pattern_slot
from shoal.node.resp.parser import Arguments
from shoal.node.server.faults.deliveries import presumed_delivery
from shoal.node.server.faults.state import Command, FaultState
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of

_MAX_FLUSHED_KEYS = 1000


def describe(session: Session, entry: CommandEntry, argv: Arguments) -> dict[str, Any]:
    """Return the fields that every record has."""
    name = entry.spec.name
    return {
        "words": _texts([*[word.upper() for word in argv[: entry.skip]], *argv[entry.skip :]]),
        "keys": _texts(keys_of(None, entry, argv)),
        "far_patterns": _texts(_far_patterns(argv)) if name in ("SORT", "SORT_RO") else [],
        "watched": _texts(key for _, key in session.watched) if name == "EXEC" else [],
        "database": session.db.index,
        "is_clustered": session.is_clustered,
    }


def describe_context(state: FaultState, command: Command) -> dict[str, Any]:
    """Return the further fields of a command that has passed the gates."""
    database = command.session.db
    if command.session.is_on_plain_port:
        keys = []  # they are on another node
    elif command.name in ("FLUSHDB", "FLUSHALL"):
        keys = list(islice(database.keys(), _MAX_FLUSHED_KEYS))
    else:
        keys = [key for key in command.keys if database.stored(key) is not None]
    return {
        "writes": command.writes,
        "is_queued": command.is_queued,
        "queued": [describe(command.session, *each) for each in command.queued],
        "volatile": _texts(key for key in keys if database.expiry(key) is not None),
        "persistent": _texts(key for key in keys if database.expiry(key) is None),
        "delivery": presumed_delivery(command),
        "is_during_delay": any(client.delay for client in state.clients.values()),
    }


def _far_patterns(argv: Arguments) -> list[bytes]:
    """Return the patterns of SORT whose keys may be in another slot."""
    options = [(name.upper(), value) for name, value in pairwise(argv[2:])]
    patterns = [each for name, each in options if (name == b"BY" and b"*" in each) or name == b"GET"]
    return [each for each in patterns if each != b"#" and pattern_slot(each) != key_slot(argv[1])]


def _texts(values: Iterable[bytes]) -> list[str]:
    return [value.decode("utf-8", "surrogateescape") for value in values]
