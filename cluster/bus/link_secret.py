"""Authenticates a bus link with `cluster-secret`. Nothing is encrypted.

How it arises: bus packets carry no proof of their sender.
Why it matters: anyone who reaches the bus port can join the cluster, claim its slots or report a node as
failed.
The rule: a link starts with a handshake, and no packet is read before it succeeds.

    dialler  -> greeting: GREETING and a random nonce
    listener -> greeting: GREETING and a random nonce
    dialler  -> proof
    listener -> proof

The two proofs, and a key for each direction, are HMAC-SHA256 of a label and both greetings under the secret.
The bytes that follow travel in frames: a length, the data, and a tag over the frame's number and the data.
Why it holds: each side contributes a nonce, so a recording of one link is useless on another. The labels
differ by direction, so nothing can be reflected to its sender. The numbers expose a frame that was dropped,
repeated or moved. The dialler proves first, so a stranger who connects gets nothing to test guesses against.
"""

from __future__ import annotations

import hmac
from struct import Struct

from shoal.cluster.bus.errors import FramingError

GREETING = b"SHb1"
NONCE_BYTES = 32
GREETING_BYTES = len(GREETING) + NONCE_BYTES
TAG_BYTES = 32
MAX_FRAME_BYTES = 0xFFFF
_LENGTH = Struct(">H")


class LinkSigner:
    """One end of a link. `greetings` is the dialler's greeting followed by the listener's."""

    def __init__(self, secret: bytes, greetings: bytes, *, is_dialler: bool) -> None:
        ours, theirs = (b"dialler", b"listener") if is_dialler else (b"listener", b"dialler")
        self.proof = _mac(secret, b"proof " + ours + greetings)
        self._expected_proof = _mac(secret, b"proof " + theirs + greetings)
        self._send_mac = hmac.new(_mac(secret, b"key " + ours + greetings), digestmod="sha256")
        self._receive_mac = hmac.new(_mac(secret, b"key " + theirs + greetings), digestmod="sha256")
        self._frames_sent = 0
        self._frames_received = 0
        self._buffer = bytearray()

    def accepts(self, proof: bytes) -> bool:
        return hmac.compare_digest(proof, self._expected_proof)

    def sign(self, data: bytes) -> bytes:
        """Return the frames that carry `data`."""
        parts: list[bytes] = []
        for start in range(0, len(data), MAX_FRAME_BYTES):
            body = data[start : start + MAX_FRAME_BYTES]
            parts += _LENGTH.pack(len(body)), body, _tag(self._send_mac, self._frames_sent, body)
            self._frames_sent += 1
        return b"".join(parts)

    def verify(self, received: bytes) -> bytes:
        """Add received bytes and return the data of the complete frames. Raises FramingError."""
        buffer = self._buffer
        bodies = []
        buffer += received
        while len(buffer) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(buffer)[0]
            if len(buffer) < end + TAG_BYTES:
                break
            body = bytes(buffer[_LENGTH.size : end])
            tag = buffer[end : end + TAG_BYTES]
            if not hmac.compare_digest(tag, _tag(self._receive_mac, self._frames_received, body)):
                raise FramingError("a frame was not signed with the cluster's secret")
            self._frames_received += 1
            bodies.append(body)
            del buffer[: end + TAG_BYTES]
        return b"".join(bodies)


def _tag(keyed: hmac.HMAC, number: int, body: bytes) -> bytes:
    """Return a frame's tag. Copying a keyed HMAC spares OpenSSL its search for the algorithm."""
    mac = keyed.copy()
    mac.update(number.to_bytes(8) + body)
    return mac.digest()


def _mac(key: bytes, data: bytes) -> bytes:
    return hmac.digest(key, data, "sha256")
