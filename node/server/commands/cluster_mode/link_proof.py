"""LINK-PROOF: the internal command with which two members prove `cluster-secret` to each other."""

from __future__ import annotations

from shoal.cluster.bus.link_secret import NONCE_BYTES
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.resp.replies import CommandError, Reply, Status
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.link_proof import NONCE, TAG, answer_nonce, answer_tag, from_hex


def link_proof(session: ServerSession, step: bytes, text: bytes) -> Reply:
    """Answer one step of the handshake: NONCE with our nonce, and a valid TAG with our own tag.

    The command precedes AUTH, so that a stranger gets no password. It needs no permission, and gives none.
    """
    context = session.server.context
    value = from_hex(text)
    if step.upper() == NONCE and len(value) == NONCE_BYTES:
        return Status(answer_nonce(context, session, value).hex().encode())
    if step.upper() == TAG and session.nonces:
        return Status(answer_tag(context, session, value).hex().encode())
    raise CommandError(SYNTAX_ERROR)
