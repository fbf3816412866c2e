"""Talk to the node that imports a slot, which serves a command only after ASKING."""

from __future__ import annotations

from math import inf

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import CALL_TIMEOUT, Argument, Client, Command, Pipeline
from shoal.cli.network.replies import Reply


class AskingClient:
    """Wraps a client, and sends ASKING before each command or transaction."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._is_in_transaction = False
        self.address = client.address

    @property
    def is_usable(self) -> bool:
        return self._client.is_usable

    async def call(self, *command: Argument, timeout: float = CALL_TIMEOUT) -> Reply:
        (reply,) = await self.call_many([command], timeout=timeout)
        if isinstance(reply, ReplyError):
            raise reply
        return reply

    async def call_many(
        self, commands: Pipeline, *, timeout: float = CALL_TIMEOUT, max_bytes: float = inf
    ) -> list[Reply]:
        pipeline: list[Command] = []
        positions = []
        for command in commands:
            if not self._is_in_transaction:
                pipeline.append(("ASKING",))
            positions.append(len(pipeline))
            pipeline.append(command)
            if command[0] in ("MULTI", "EXEC"):
                self._is_in_transaction = command[0] == "MULTI"
        replies = await self._client.call_many(pipeline, timeout=timeout, max_bytes=max_bytes)
        return [replies[position] for position in positions]


KeyClient = Client | AskingClient
"""A connection on which a node serves certain keys."""
