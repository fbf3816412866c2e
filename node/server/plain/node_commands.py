"""The commands that are about processes rather than slots: clients, subscriptions, logs and scripts.

The proxy sends these to several nodes in a fan-out (`fan_out.py`). `encode_node_local` wraps a command in
PLAIN-PART, so that each node answers only for itself.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import cast

from shoal.cluster.slots import key_slot
from shoal.cluster.state.node import Node
from shoal.node.commands.spec import RunsOn
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Reply
from shoal.node.resp.writer import encode, encode_command
from shoal.node.server.clients.client_list import UNBLOCKED, parse_unblocking
from shoal.node.server.plain import command_traits, merges
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.declared_merges import merge_of
from shoal.node.server.plain.fan_out import FanOut, encode_node_local, members, unrestricted_upstreams
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.upstream import renamed
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session


class NodeCommands:
    """The proxy's handlers for the commands that it fans out to nodes, instead of routing them by slot."""

    def __init__(self, forwarding: Forwarding, runner: CommandRunner) -> None:
        self._forwarding = forwarding
        self._runner = runner
        self.upstreams = {resp: unrestricted_upstreams(resp, is_shared=True) for resp in (2, 3)}
        """By protocol. They carry only PLAIN-PART, which waits neither for a pause nor for a script."""

    def ask_nodes(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Fan a command out to all live nodes or primaries, as it declares, and merge the replies."""
        upstreams = self.upstreams[client.session.resp]
        wants_all = entry.spec.runs_on is RunsOn.WORKING_NODES
        fan_out = FanOut(
            self._forwarding,
            client.upstreams.dedicated
            if entry.spec.plug_in
            else upstreams,  # a plug-in may look at its client
            encode_node_local(argv),
            lambda node: wants_all or node.owns_slots,
        )
        fan_out.then(client, lambda: _answer(client, entry, argv, fan_out, fan_out.failure))

    def ask_database(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Fan a command out to the primaries of database 0.

        Loading a script is best-effort, because the proxy loads it on demand anyway.
        """
        self._forwarding.scripts.note(entry.spec.name, argv)
        # A command such as SCRIPT KILL must not wait behind other clients, and must reach every primary.
        needs_dedicated = command_traits.needs_dedicated_upstream(entry)
        upstreams = client.upstreams.dedicated if needs_dedicated else client.upstreams.default
        is_best_effort = entry.spec.group == "scripting" and upstreams is client.upstreams.default
        fan_out = FanOut(
            self._forwarding, upstreams, encode_command(argv), _owns_slots, is_best_effort=is_best_effort
        )
        fan_out.then(
            client, lambda: _answer(client, entry, argv, fan_out, None if is_best_effort else fan_out.failure)
        )

    def find_script(self, client: PlainClient, digest: bytes, then: Callable[[], None]) -> None:
        """Ask all nodes for the body of a script, and call `then`.

        The client may have loaded it through another node. With the body, this proxy can load it on whichever
        primary the EVALSHA reaches.
        """
        argv = renamed(self._forwarding.context.config, b"SCRIPT", b"SHOW", digest)
        fan_out = FanOut(
            self._forwarding,
            self.upstreams[2],
            encode_node_local(argv),
            is_best_effort=True,
        )

        def learn() -> None:
            """Remember the body that any node has returned, and go on."""
            for reply in fan_out.replies.values():
                if not merges.is_error(reply):
                    self._forwarding.scripts.keep(merges.text(reply))
            then()

        fan_out.then(client, learn)

    def forget_scripts(self, client: PlainClient, argv: Arguments, then: Callable[[], None]) -> None:
        """Flush the scripts that all proxies remember, and call `then`."""
        FanOut(self._forwarding, self.upstreams[2], encode_node_local(argv), is_best_effort=True).then(
            client, then
        )

    def list_or_kill_clients(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run CLIENT LIST or KILL on all nodes. The proxy is last, because the caller may be a victim."""
        session = client.session
        fan_out = FanOut(
            self._forwarding, self.upstreams[session.resp], encode_node_local(argv), lambda n: not n.is_myself
        )

        def finish() -> None:
            """Run the command on this node too, and reply with the merged results."""
            own = encode(self._runner.run(session, entry, argv), session.resp)
            merge = merge_of(entry, argv, session.rng)
            client.answer(fan_out.failure or merge([own, *fan_out.replies.values()]))

        fan_out.then(client, finish)

    def unblock(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run CLIENT UNBLOCK: ask the target's proxy where it waits, and end the wait on that primary.

        Only the primary knows whether it has already served the client.
        """
        forwarding = self._forwarding
        client_id, how = parse_unblocking(*argv[2:])
        is_here = client_id in forwarding.context.sessions
        fan_out = FanOut(
            forwarding, self.upstreams[2], encode_node_local(argv), lambda node: node.is_myself or not is_here
        )

        def finish() -> None:
            """Reply with what the target's proxy has said, or unblock the upstreams that it has named."""
            reply = next((each for each in fan_out.replies.values() if each != b":0\r\n"), None)
            if reply is None or not reply.startswith(b"*"):
                client.answer(reply or fan_out.failure or b":0\r\n")
            else:
                _unblock_upstreams(
                    client, [merges.text(each).split() for each in merges.elements(reply)], how
                )

        fan_out.then(client, finish)

    def unblock_part(self, session: Session, how: bytes) -> Reply:
        """Run CLIENT UNBLOCK on the target's proxy. Returns 0, 1, or the upstreams on which it waits.

        `session` is the target, and `how` is `timeout` or `error`. The result is 1 if it was waiting here for
        a retry, and 0 if it is not waiting. Each upstream is given as `_unblock_upstreams` reads it.
        """
        target = cast(PlainClient, session.forwarding)
        if target.unblock_locally(b"-%b\r\n" % UNBLOCKED.encode() if how == b"error" else None):
            return 1
        upstreams = [
            upstream
            for upstream in target.upstreams.dedicated.by_node.values()
            if upstream.requests and upstream.remote_id
        ]
        return [b" ".join([upstream.node.id.encode(), *upstream.remote_id]) for upstream in upstreams] or 0


def _owns_slots(node: Node) -> bool:
    return node.owns_slots


def _answer(
    client: PlainClient, entry: CommandEntry, argv: Arguments, fan_out: FanOut, failure: bytes | None
) -> None:
    """Reply with the failure or the merged replies. If there is neither, forward the command as usual."""
    merge = merge_of(entry, argv, client.session.rng)
    if failure or fan_out.replies:
        client.answer(failure or merge(list(fan_out.replies.values())))
    else:  # it waits for a primary, like any other command
        client.start(Operation([Request(encode_command(argv), client.keyless_slot, may_write=False)]))


def _unblock_upstreams(client: PlainClient, waits: list[list[bytes]], how: bytes) -> None:
    """Send PLAIN-UNBLOCK to each primary on which the target of CLIENT UNBLOCK waits, and reply to `client`.

    Each of `waits` is a primary's node id, its run id, and its client id for the blocked upstream. The run id
    keeps a primary that has restarted from unblocking another client with the same id.
    """
    remote_ids = {node_id.decode(): remote_id for node_id, *remote_id in waits}
    nodes = [node for node in members(client.forwarding) if node.id in remote_ids and not node.is_failing]
    if not nodes:
        client.answer(b":0\r\n")
        return
    requests = [
        Request(encode_command([b"PLAIN-UNBLOCK", *remote_ids[n.id], how]), slot=0, may_write=True)
        for n in nodes
    ]
    operation = Operation(requests, merges.unless_failed(merges.most, is_write=False), fallback=b":0\r\n")
    client.start_on(
        operation, [client.forwarding.pool.upstream_to(node, client.upstreams.dedicated) for node in nodes]
    )


def count_shard_subscribers(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """Run PUBSUB SHARDNUMSUB: ask for each channel where the client's SPUBLISH would go."""
    by_slot: dict[int, list[bytes]] = defaultdict(list)
    for channel in argv[2:]:
        by_slot[key_slot(channel) if client.is_sharded else client.database_slot].append(channel)

    def merge(replies: list[bytes]) -> bytes:
        """Return each channel and its count, in the order in which the client has named them."""
        found = {merges.text(pair[0]): pair for reply in replies for pair in merges.pairs(reply)}
        return merges.array([value for channel in argv[2:] for value in found[bytes(channel)]])

    if requests := [
        Request(encode_command(argv[:2] + some), slot, may_write=False) for slot, some in by_slot.items()
    ]:
        client.start(Operation(requests, merges.unless_failed(merge, is_write=False)))
    else:
        client.answer(merges.array([]))
