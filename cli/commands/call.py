"""`shoal call`: send one command to every node."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.placement import read_placement
from shoal.cli.topology.views import LiveNode

_COVER_ALL_KEYS = frozenset({"BGSAVE", "DBSIZE", "FLUSHALL", "FLUSHDB", "KEYS", "SAVE"})


async def run_call(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    command: Sequence[str],
    *,
    only_primaries: bool,
    only_replicas: bool,
) -> int:
    """Run the command on the selected nodes. Returns 1 if any node replies with an error."""
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view
        nodes = list(view.nodes)
        if only_primaries:
            nodes = view.primaries
        if only_replicas:
            nodes = view.replicas

        async def call(node: LiveNode) -> Reply:
            try:
                return await cluster.connection(node.id).call(*command)
            except CliError as failure:
                return ReplyError(str(failure))

        printer.step(f"Calling {' '.join(command)}")
        placement = await read_placement(cluster) if command[0].upper() in _COVER_ALL_KEYS else None
        replies = await for_each(nodes, call)
        for node, reply in zip(nodes, replies, strict=True):
            for number, line in enumerate(format_reply(reply)):
                printer.line(f"{node.address}: {line}" if number == 0 else line)
        if placement is not None:
            await cluster.load()
            if await read_placement(cluster) != placement:
                printer.warning(
                    "Keys moved or a primary changed meanwhile, so the command may have missed keys."
                )
        for lost in view.unreachable:
            printer.warning(f"Node {lost.line.host}:{lost.line.port} did not answer: {lost.reason}")
        printer.errors += [
            f"{node.address}: {reply}"
            for node, reply in zip(nodes, replies, strict=True)
            if isinstance(reply, ReplyError)
        ]
        answers: dict[str, Json] = {
            str(node.address): reply_as_json(reply) for node, reply in zip(nodes, replies, strict=True)
        }
        printer.document({"replies": answers})
    return 1 if printer.errors else 0


def format_reply(reply: Reply) -> list[str]:
    """A reply as lines, nested arrays flattened as `redis-cli` does when piped."""
    if isinstance(reply, list):
        return [line for item in reply for line in format_reply(item)] or [""]
    if reply is None:
        return [""]
    if isinstance(reply, bytes):
        return text_of(reply).replace("\r\n", "\n").split("\n")
    return [str(reply)]


def reply_as_json(reply: Reply) -> Json:
    """A reply for `--json`; an error becomes an object with its text."""
    if isinstance(reply, bytes):
        return text_of(reply)
    if isinstance(reply, list):
        return [reply_as_json(item) for item in reply]
    if isinstance(reply, ReplyError):
        return {"error": str(reply)}
    return reply
