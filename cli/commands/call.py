"""`shoal call`: send one command to every node."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.passwords import PasswordFilter, hide_in_command
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import for_each
from shoal.cli.topology.liveness import explain_absence
from shoal.cli.topology.migrations import read_placement
from shoal.cli.topology.standalone import open_any
from shoal.cli.topology.views import LiveNode

_COVER_ALL_KEYS = frozenset({"BGSAVE", "DBSIZE", "FLUSHALL", "FLUSHDB", "KEYS", "SAVE"})


async def run_call(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    command: Sequence[str],
    *,
    database: int,
    only_primaries: bool,
    only_replicas: bool,
) -> None:
    """Run the command on the selected nodes. Fails if any refuses it, or it misses a shard's keys."""
    covers_all_keys = command[0].upper() in _COVER_ALL_KEYS
    async with open_any(seed, credentials, with_replicas=not only_primaries) as cluster:
        view = cluster.view
        if only_replicas:
            nodes = view.replicas
        elif only_primaries:
            nodes = view.primaries
        else:
            nodes = list(view.nodes)
        if only_primaries and not nodes:
            raise CliError(f"{seed} is not a primary, and no primary answers; name one")
        await cluster.require_database(database)
        if database in view.whole_databases and view.single_shard is None:
            if only_replicas:
                raise CliError(f"only its primary serves database {database}; leave out --only-replicas")
            await cluster.select(database)
            nodes = [view.find(cluster.owner_of_database(database))]
            covers_all_keys = False  # the plain port follows keys that move, or gives an error

        async def call(node: LiveNode) -> Reply:
            try:
                link = cluster.key_connection(node.id)
                await link.select(database)
                return await link.call(*command)
            except CliError as failure:
                return ReplyError(passwords.hide(str(failure)))

        printer.step(f"Calling {' '.join(hide_in_command(command))}")
        passwords = printer.passwords
        printer.passwords = PasswordFilter()  # a reply is data, even if it equals the URL of the seed
        placement = await read_placement(cluster) if covers_all_keys else None
        replies = await for_each(nodes, call)
        _report(list(zip(nodes, replies, strict=True)), printer)
        if placement is not None:
            await cluster.load()
            if await read_placement(cluster) != placement:
                printer.error(
                    "Keys moved or a primary changed meanwhile, so the command may have missed keys."
                )
        for lost in view.unreachable:
            has_missed_keys = covers_all_keys and not only_replicas and lost in view.lost_primaries
            show = printer.error if has_missed_keys else printer.warning
            show(f"Node {lost} did not answer: {explain_absence(view, lost)}")
        answers: dict[str, Json] = {
            str(node.address): reply_as_json(reply) for node, reply in zip(nodes, replies, strict=True)
        }
        printer.document({"replies": answers})


def _report(replies: Sequence[tuple[LiveNode, Reply]], printer: Printer) -> None:
    """Print each node's reply. READONLY from a replica is no error if its primary ran the command."""
    succeeded = {node.id for node, reply in replies if not isinstance(reply, ReplyError)}
    for node, reply in replies:
        lines = format_reply(reply)
        if isinstance(reply, ReplyError):
            if reply.code == "READONLY" and node.entry.primary_id in succeeded:
                lines = ["(replicated from its primary)"]
            else:
                printer.fail(f"{node.address}: {reply}")
        for number, line in enumerate(lines):
            printer.line(f"{node.address}: {line}" if number == 0 else line)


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
