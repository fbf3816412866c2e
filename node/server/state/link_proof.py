"""Both ends of a link between the client ports of two members prove `cluster-secret`.

How it arises: a clone of a cluster has its ids, its addresses and often its password.
Why it matters: the clone could change the cluster's users, copy its keys, or confirm its durable writes.
The rule: a link starts with the handshake of `link_secret.py`. Nothing else is sent before it succeeds.

    LINK-PROOF NONCE <the dialler's>  ->  +<the listener's>
    LINK-PROOF TAG <the dialler's>    ->  +<the listener's>

The *dialler* is the node that connects. A *tag* is a signature with the secret, over both nonces.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.bus.link_secret import NONCE_BYTES, LinkSigner
from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode_command
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session
from shoal.support.error_texts import KnownError

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node

COMMAND = b"LINK-PROOF"
NONCE = b"NONCE"
TAG = b"TAG"
MAX_REPLY_BYTES = 4096

DIFFERENT = "the two nodes do not have the same cluster-secret"
UNPROVED = "the peer proves no cluster-secret"
_REFUSAL = f"ERR {DIFFERENT}"


def _signer(secret: str, nonces: bytes, *, is_dialler: bool) -> LinkSigner:
    """Create the signer for one handshake.

    The prefix makes these proofs useless on the bus.
    """
    return LinkSigner(secret.encode("utf-8", "surrogateescape"), COMMAND + nonces, is_dialler=is_dialler)


def _first_secret(context: ServerContext) -> str:
    """Return the secret with which this node signs, or an empty string. Further ones are only accepted."""
    return next(iter(context.config.cluster_secret), "")


def from_hex(text: bytes) -> bytes:
    """Decode hexadecimal text. Returns empty bytes if it is invalid."""
    try:
        return bytes.fromhex(text.decode("ascii"))
    except ValueError:
        return b""


def is_expelled(context: ServerContext, node_id: str, secret: str | None) -> bool:
    """Whether a link that began with `secret` must end, because that was removed and the node is gone.

    If the secret was only rotated, the bus still reaches the node, and the link stays.
    """
    if context.cluster is None or secret is None or secret in (context.config.cluster_secret or ("",)):
        return False
    node = context.cluster.view.nodes.get(node_id)
    return node is None or node.is_failing


# --- the dialler ---------------------------------------------------------------------------------------


class LinkProof:
    """Holds back a link's output, and takes all its input, while `is_pending`.

    `peer` is None for a server outside the cluster, which proves nothing.
    """

    def __init__(self, context: ServerContext, peer: Node | None) -> None:
        self._context = context
        self._address = _address_of(peer)
        self.secret = None if peer is None else _first_secret(context)
        self.is_pending = bool(self.secret)
        self.failure = ""
        """Why the link must be closed. It has been logged."""
        self._nonce = self._input = self._held = b""
        self._signer: LinkSigner | None = None

    def send(self, data: bytes) -> bytes:
        """Return what to write now in place of `data`.

        During the proof that is our nonce, and then nothing.
        """
        if not self.is_pending:
            return data
        self._held += data
        if self._nonce:
            return b""
        self._nonce = self._context.host.random_bytes(NONCE_BYTES)
        return encode_command((COMMAND, NONCE, self._nonce.hex().encode()))

    def receive(self, data: bytes) -> bytes:
        """Take the listener's reply to a step of the handshake, and return what to write next.

        Its nonce is answered with our tag. Its tag, if valid, releases the held output. An error sets
        `failure`.
        """
        if self.failure:
            return b""
        self._input += data
        if b"\n" not in data and len(self._input) < MAX_REPLY_BYTES:
            return b""
        reply = self._input.rstrip()
        self._input = b""
        if reply.startswith(b"-") and KnownError.UNKNOWN_COMMAND.matches(reply):
            return self._fail(UNPROVED)
        if reply.startswith(b"-"):
            error = "".join(filter(str.isprintable, reply[1:200].decode("utf-8", "replace")))
            return self._fail(DIFFERENT if error == _REFUSAL else error)
        value = from_hex(reply[1:])
        if self._signer is not None:
            return self._succeed() if self._signer.accepts(value) else self._fail(DIFFERENT)
        if len(value) != NONCE_BYTES:
            return self._fail(UNPROVED)
        assert self.secret
        self._signer = _signer(self.secret, self._nonce + value, is_dialler=True)
        return encode_command((COMMAND, TAG, self._signer.proof.hex().encode()))

    def _succeed(self) -> bytes:
        """End the proof, and return the output that was held back during it."""
        held = self._held
        self._held = b""
        self.is_pending = False
        return held

    def _fail(self, reason: str) -> bytes:
        """Record and log why the link must be closed. Returns the bytes to write, which are none."""
        self.failure = reason
        self._context.warn_once(f"No link to {self._address}: {reason}")
        return b""


def _address_of(node: Node | None) -> str:
    return "" if node is None else f"{node.ip}:{node.tcp_port or node.tls_port}"


# --- the listener --------------------------------------------------------------------------------------


def answer_nonce(context: ServerContext, session: Session, theirs: bytes) -> bytes:
    """Begin a proof: remember both nonces, and return ours. Raises CommandError if we have no secret."""
    if not context.config.cluster_secret:
        raise _refuse(context, session, DIFFERENT, _REFUSAL)
    ours = context.host.random_bytes(NONCE_BYTES)
    session.nonces = theirs + ours
    return ours


def answer_tag(context: ServerContext, session: Session, tag: bytes) -> bytes:
    """Check the dialler's tag, mark the client as a member, and return our own tag. Raises CommandError.

    Any of the secrets is accepted, so that they can be rotated one node at a time.
    """
    nonces = session.nonces
    session.nonces = b""
    for secret in context.config.cluster_secret:
        if (signer := _signer(secret, nonces, is_dialler=False)).accepts(tag):
            session.member_secret = secret
            return signer.proof
    raise _refuse(context, session, DIFFERENT, _REFUSAL)


def require_member(context: ServerContext, session: Session, code: str = "TRYAGAIN") -> None:
    """Raise CommandError unless the client has proved the secret, or this node has none.

    The error makes the sender try again, because it may be about to get the secret.
    """
    if session.member_secret is not None or context.cluster is None:
        return
    if context.config.cluster_secret:
        raise _refuse(context, session, UNPROVED, f"{code} This link has not proved the cluster-secret")
    session.member_secret = ""


def _refuse(context: ServerContext, session: Session, reason: str, error: str) -> CommandError:
    context.warn_once(f"Refused a link from {session.address.rpartition(':')[0]}: {reason}")
    return CommandError(error)
