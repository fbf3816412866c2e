"""The I/O of the handshake that `cluster/bus/link_secret.py` describes. A failure raises OSError."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from contextlib import suppress

import trio

from shoal.cluster.bus.link_secret import GREETING, GREETING_BYTES, NONCE_BYTES, TAG_BYTES, LinkSigner

_NO_SECRET = "the peer does not use cluster-secret"
_WRONG_SECRET = "the peer has a different cluster-secret"


async def as_dialler(sock: socket.socket, secrets: Sequence[bytes]) -> LinkSigner:
    """Run the handshake on an outbound link, with the first secret. Return the link's signer."""
    ours = GREETING + os.urandom(NONCE_BYTES)
    _send(sock, ours)
    theirs = _checked_greeting(await _receive(sock, GREETING_BYTES))
    signer = LinkSigner(secrets[0], ours + theirs, is_dialler=True)
    _send(sock, signer.proof)
    if not signer.accepts(await _receive(sock, TAG_BYTES)):
        raise ConnectionError(_WRONG_SECRET)
    return signer


async def as_listener(sock: socket.socket, secrets: Sequence[bytes]) -> LinkSigner:
    """Run the handshake on an inbound link. Return the link's signer.

    Any of the secrets is accepted, so that they can be rotated one node at a time.
    """
    theirs = _checked_greeting(await _receive_from_dialler(sock, GREETING_BYTES))
    ours = GREETING + os.urandom(NONCE_BYTES)
    _send(sock, ours)
    proof = await _receive_from_dialler(sock, TAG_BYTES)
    for secret in secrets:
        signer = LinkSigner(secret, theirs + ours, is_dialler=False)
        if signer.accepts(proof):
            _send(sock, signer.proof)
            return signer
    raise ConnectionError(_WRONG_SECRET)


async def _receive_from_dialler(sock: socket.socket, size: int) -> bytes:
    """Like `_receive`, but raise ConnectionAbortedError if the peer hangs up without sending.

    That is no failure to authenticate: a dialler closes a link only if it no longer needs it.
    """
    if not (received := await _receive(sock, size)):
        raise ConnectionAbortedError("the peer has hung up")
    return received


def _checked_greeting(greeting: bytes) -> bytes:
    if len(greeting) != GREETING_BYTES or not greeting.startswith(GREETING):
        raise ConnectionError(_NO_SECRET)
    return greeting


async def _receive(sock: socket.socket, size: int) -> bytes:
    """Return `size` bytes, or fewer if the peer closes the link."""
    received = b""
    while len(received) < size:
        await trio.lowlevel.wait_readable(sock)
        with suppress(BlockingIOError):
            data = sock.recv(size - len(received))
            if not data:
                break
            received += data
    return received


def _send(sock: socket.socket, data: bytes) -> None:
    if sock.send(data) < len(data):  # a new socket has room for a few dozen bytes
        raise ConnectionError("the peer does not read")
