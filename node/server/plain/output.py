"""How `pipelines.py` queues bytes. Its compiled form calls `native/output.pyx` instead."""

from __future__ import annotations

from shoal.node.server.state.session import Session


def send_bytes(session: Session, data: bytes) -> bool:
    """Queue output for a client. Returns whether this has run Python code, as this form always has.

    The compiled event loop needs to know, because Python code may leave work for the end of its turn.
    """
    session.send_bytes(data)
    return True


def send_unchecked(session: Session, outgoing: list[Session], data: bytes) -> None:
    """Queue output for a connection that has no output limits.

    `outgoing` lists the sessions whose output the runtime sends at the end of the event loop's turn.
    """
    if not session.out:
        outgoing.append(session)
    session.out.append(data)
    session.out_bytes += len(data)
