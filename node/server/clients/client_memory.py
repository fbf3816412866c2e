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
    sample = out[:: -(-len(out) // PIECES_SAMPLED)]  # the step is rounded up
    overhead = sum(map(allocated, map(getsizeof, sample))) - sum(map(len, sample))
    return session.out_bytes + overhead * len(out) // len(sample) + getsizeof(out)


def input_bytes(session: Session) -> int:
    """The input that has not run yet."""
    waiting = sum([len(argument) for argv in session.pending for argument in argv]) if session.pending else 0
    return session.parser.buffered + len(session.read_ahead) + waiting


def queued_bytes(session: Session) -> int:
    return session.transaction.queued_bytes if session.transaction is not None else 0


def client_bytes(session: Session) -> int:
    """Estimate all memory of one client. INFO asks for each active one, so empty parts cost no call."""
    size = SESSION_BYTES + NAME_BYTES * len(session.watched)
    if session.pending or session.read_ahead or not session.parser.at_boundary:
        size += input_bytes(session)
    if session.out or session.out_bytes:
        size += output_bytes(session)
    if session.transaction is not None:
        size += session.transaction.queued_bytes
    if session.subscriptions is not None:
        size += NAME_BYTES * sum(map(len, session.subscriptions.names.values()))
    if session.tracker is not None and session.tracker.prefixes is not None:
        size += NAME_BYTES * len(session.tracker.prefixes)
    return size
