"""Estimates the memory that a client uses.

That is its unprocessed input, its unsent output, its queued commands, and its watched keys, subscriptions and
tracking prefixes.
"""

from __future__ import annotations

from sys import getsizeof

from shoal.node.dataset.structures.allocation import allocated
from shoal.node.server.state.session import Session

PIECES_SAMPLED = 100
PIECE_BYTES = 48
"""The approximate overhead of a piece of output. It is measured only if there are many."""

SESSION_BYTES = 2048
"""The approximate size of an idle client."""

NAME_BYTES = 200
"""The approximate cost of a watched key, a subscription or a tracking prefix."""


def output_bytes(session: Session) -> int:
    """The unsent output, plus the overhead of its chunks as estimated from a sample."""
    out = session.out
    if len(out) < PIECES_SAMPLED:
        return session.out_bytes + PIECE_BYTES * len(out)
    sample = out[:: -(-len(out) // PIECES_SAMPLED)]
    kept = sum(map(allocated, map(getsizeof, sample))) - sum(map(len, sample))
    return session.out_bytes + kept * len(out) // len(sample) + getsizeof(out)


def input_bytes(session: Session) -> int:
    """The input that has not run yet."""
    waiting = sum([len(argument) for argv in session.pending for argument in argv]) if session.pending else 0
    return session.parser.buffered + len(session.read_ahead) + waiting


def queued_bytes(session: Session) -> int:
    return session.transaction.queued_bytes if session.transaction is not None else 0


def client_bytes(session: Session) -> int:
    names = len(session.watched)
    if session.subscriptions is not None:
        names += sum(map(len, session.subscriptions.names.values()))
    if session.tracker is not None and session.tracker.prefixes is not None:
        names += len(session.tracker.prefixes)
    return (
        SESSION_BYTES
        + input_bytes(session)
        + output_bytes(session)
        + queued_bytes(session)
        + NAME_BYTES * names
    )
