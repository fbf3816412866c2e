"""How this node logs in at the client port of another one.

Every such link begins with `LinkLogin.proof`, and then its `commands`: those of replication, migration,
forwarding, queries and shared state. Redis and Valkey must understand the commands.
The proof shows that both ends know `cluster-secret` (`link_proof.py`, also for `peer`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.node.server.config.config import Config
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_proof import LinkProof
from shoal.support.error_texts import KnownError

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node

DENIALS = ("NOAUTH ", "NOPERM ", "WRONGPASS ")
DENIED = "refuses this node's masteruser and masterauth"
"""What an error that begins with one of `DENIALS` says about the other node."""


def own_credentials(config: Config) -> tuple[bytes, ...]:
    """The arguments of AUTH: those that a replica would use, or else this node's own password."""
    texts = (config.masteruser, config.masterauth) if config.masterauth else (config.requirepass,)
    return tuple(text.encode("utf-8", "surrogateescape") for text in texts if text)


class LinkLogin:
    """One link's login, with `credentials` or else this node's own.

    As in Redis, a replica uses only `masterauth`, and fails if the primary has no password to check.
    """

    def __init__(
        self,
        context: ServerContext,
        peer: Node | None,
        credentials: tuple[bytes, ...] = (),
        *,
        as_replica: bool = False,
    ) -> None:
        config = context.config
        self.proof = LinkProof(context, peer)
        if not credentials and (config.masterauth or not as_replica):
            credentials = own_credentials(config)
        self.commands: tuple[tuple[bytes, ...], ...] = ((b"AUTH", *credentials),) if credentials else ()
        self.awaited_replies = len(self.commands)
        self.refusal = ""
        """The other node's error."""
        self._as_replica = as_replica

    def take_reply(self, error: str) -> None:
        """Count a reply to the login, and keep the first error. `error` is empty if the reply is none.

        Except for a replica, it is no failure if the other node needs no password.
        """
        self.awaited_replies -= 1
        if self._as_replica or not KnownError.NO_PASSWORD_SET.matches(error):
            self.refusal = self.refusal or error
