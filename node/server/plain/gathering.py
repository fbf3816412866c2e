"""The commands that are about processes rather than slots: clients, subscriptions, logs and scripts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import cast

from shoal.cluster.slots import key_slot
from shoal.cluster.state.view import Node
from shoal.node.commands.spec import RunsOn
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Reply
from shoal.node.resp.writer import encode, encode_command
from shoal.node.server.clients.client_list import UNBLOCKED, parse_unblocking
from shoal.node.server.plain import destinations, merges
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.declared_merges import merge_of
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.link import renamed
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.survey import Survey, members, new_links, part_of
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session


class Gathering:
    def __init__(self, forwarding: Forwarding, runner: CommandRunner) -> None:
        self._forwarding, self._runner = forwarding, runner
        self.links = {resp: new_links(resp, is_shared=True) for resp in (2, 3)}
        """By protocol. They carry only PLAIN-PART, which waits neither for a pause nor for a script."""

    def ask_nodes(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        links, wants_all = self.links[client.session.resp], entry.spec.runs_on is RunsOn.WORKING_NODES
        survey = Survey(
            self._forwarding,
            client.own if entry.spec.plug_in else links,  # a plug-in may look at its client
            part_of(argv),
            lambda node: wants_all or node.owns_slots,
            for_older=encode_command(argv),
        )
        survey.then(client, lambda: _answer(client, entry, argv, survey, survey.failure))

    def ask_database(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """For a spread database. Loading a script is hasty, because the entry provides it later anyway."""
        self._forwarding.scripts.note(entry.spec.name, argv)
        links = client.own if destinations.needs_own_link(entry) else client.usual
        is_hasty = entry.spec.group == "scripting" and links is client.usual
        survey = Survey(self._forwarding, links, encode_command(argv), _owns_slots, is_hasty=is_hasty)
        survey.then(
            client, lambda: _answer(client, entry, argv, survey, None if is_hasty else survey.failure)
        )

    def find_script(self, client: PlainClient, digest: bytes, then: Callable[[], None]) -> None:
        """See `known_scripts.py`."""
        argv = renamed(self._forwarding.context.config, b"SCRIPT", b"SHOW", digest)
        survey = Survey(
            self._forwarding, self.links[2], part_of(argv), is_hasty=True, for_older=encode_command(argv)
        )

        def learn() -> None:
            for reply in survey.replies.values():
                if not merges.is_error(reply):
                    self._forwarding.scripts.keep(merges.text(reply))
            then()

        survey.then(client, learn)

    def forget_scripts(self, client: PlainClient, argv: Arguments, then: Callable[[], None]) -> None:
        Survey(self._forwarding, self.links[2], part_of(argv), is_hasty=True).then(client, then)

    def ask_entries(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """CLIENT LIST and KILL. The client runs its entry's part itself, and last, as it may be a victim."""
        session = client.session
        survey = Survey(self._forwarding, self.links[session.resp], part_of(argv), lambda n: not n.is_myself)

        def finish() -> None:
            own = encode(self._runner.run(session, entry, argv), session.resp)
            merge = merge_of(entry, argv, session.rng)
            client.answer(survey.failure or merge([own, *survey.replies.values()]))

        survey.then(client, finish)

    def unblock(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """The primary ends the wait, because only it knows whether it has served the client."""
        forwarding, (number, how) = self._forwarding, parse_unblocking(*argv[2:])
        is_here = number in forwarding.context.sessions
        survey = Survey(forwarding, self.links[2], part_of(argv), lambda node: node.is_myself or not is_here)

        def finish() -> None:
            reply = next((each for each in survey.replies.values() if each != b":0\r\n"), None)
            if reply is None or not reply.startswith(b"*"):
                client.answer(reply or survey.failure or b":0\r\n")
            else:
                _unblock_links(client, [merges.text(each).split() for each in merges.elements(reply)], how)

        survey.then(client, finish)

    def unblock_part(self, session: Session, how: bytes) -> Reply:
        """On the entry of a blocked client: the result, or else the links on which it waits."""
        target = cast(PlainClient, session.forwarding)
        if target.end_stuck_wait(b"-%b\r\n" % UNBLOCKED.encode() if how == b"error" else None):
            return 1
        links = [link for link in target.own.by_node.values() if link.requests and link.remote_id]
        return [b" ".join([link.node.id.encode(), *link.remote_id]) for link in links] or 0


def _owns_slots(node: Node) -> bool:
    return node.owns_slots


def _answer(
    client: PlainClient, entry: CommandEntry, argv: Arguments, survey: Survey, failure: bytes | None
) -> None:
    merge = merge_of(entry, argv, client.session.rng)
    if failure or survey.replies:
        client.answer(failure or merge(list(survey.replies.values())))
    else:  # it waits for a primary, like any other command
        client.start(Operation([Request(encode_command(argv), client.nearest_slot, False)]))


def _unblock_links(client: PlainClient, waits: list[list[bytes]], how: bytes) -> None:
    remote_ids = {node_id.decode(): remote_id for node_id, *remote_id in waits}
    nodes = [node for node in members(client.forwarding) if node.id in remote_ids and not node.is_failing]
    if not nodes:
        client.answer(b":0\r\n")
        return
    requests = [Request(encode_command([b"PLAIN-UNBLOCK", *remote_ids[n.id], how]), 0, True) for n in nodes]
    operation = Operation(requests, merges.unless_failed(merges.most, is_write=False), fallback=b":0\r\n")
    client.start_on(operation, [client.forwarding.pool.link_to(node, client.own) for node in nodes])


def count_shard_subscribers(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """PUBSUB SHARDNUMSUB asks where the client's SPUBLISH would go."""
    by_slot: dict[int, list[bytes]] = defaultdict(list)
    for channel in argv[2:]:
        by_slot[client.home_slot if client.home_slot >= 0 else key_slot(channel)].append(channel)

    def merge(replies: list[bytes]) -> bytes:
        found = {merges.text(pair[0]): pair for reply in replies for pair in merges.pairs(reply)}
        return merges.array([value for channel in argv[2:] for value in found[bytes(channel)]])

    if requests := [Request(encode_command(argv[:2] + some), slot, False) for slot, some in by_slot.items()]:
        client.start(Operation(requests, merges.unless_failed(merge, is_write=False)))
    else:
        client.answer(merges.array([]))
