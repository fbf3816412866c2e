"""`shoal check`: report whether the nodes agree and all slots are covered and closed."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.addresses import Address
from shoal.cli.client import Credentials
from shoal.cli.cluster_checks import check, describe, describe_health, format_ranges, print_summary, report
from shoal.cli.discovery import open_cluster
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.key_counts import count_everywhere
from shoal.cli.output import Json, Printer, text_of
from shoal.cli.replies import Reply
from shoal.cli.tasks import for_each
from shoal.cli.topology import Node
from shoal.cluster.slots import SLOT_COUNT


async def run_check(
    seed: Address, credentials: Credentials, printer: Printer, *, search_multiple_owners: bool
) -> int:
    """Print the health report. Returns 0 if the cluster is sound."""
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view
        counts = await count_everywhere(cluster, range(SLOT_COUNT)) if search_multiple_owners else None
        health = check(view, counts)
        print_summary(view, printer)
        report(view, health, printer, owners=search_multiple_owners)
        sound = health.sound and not (search_multiple_owners and health.multiple_owners)
        if not sound:
            search = " --search-multiple-owners" if search_multiple_owners else ""
            printer.line(
                f"Unless a reshard or failover is under way, repair this with: shoal fix {seed}{search}"
            )
        printer.document({"sound": sound, **describe_health(health), "nodes": describe(view)})
    return 0 if sound else 1


async def run_info(seed: Address, credentials: Credentials, printer: Printer) -> int:
    """Print the summary. Returns 1 if a node is unreachable or a slot is uncovered."""
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view
        health = check(view)
        for lost in health.unreachable:
            printer.error(f"Node did not answer: {lost}")
        if health.uncovered:
            printer.error(f"Slots without an owner that answers: {format_ranges(health.uncovered)}")
        print_summary(view, printer, whole=not printer.errors)
        printer.document(
            {
                "keys": sum(node.keys for node in view.primaries),
                "uncovered": [list(pair) for pair in health.uncovered],
                "unreachable": list(health.unreachable),
                "nodes": describe(view),
            }
        )
    return 1 if printer.errors else 0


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

        async def call(node: Node) -> Reply:
            try:
                return await cluster.connection(node.id).call(*command)
            except CliError as failure:
                return ReplyError(str(failure))

        printer.step(f"Calling {' '.join(command)}")
        replies = await for_each(nodes, call)
        for node, reply in zip(nodes, replies, strict=True):
            for number, line in enumerate(format_reply(reply)):
                printer.line(f"{node.address}: {line}" if number == 0 else line)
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
