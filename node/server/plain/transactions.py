"""Forwards WATCH and EXEC for a client of the proxy.

The proxy queues a transaction and sends it whole. So it can be retried, and can share an upstream with other
clients. An `Operation` is the requests for one command, and the merge of their encoded replies.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from itertools import repeat
from typing import cast

from shoal.cluster.slots import key_slot
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NULL_ARRAY, CommandError
from shoal.node.resp.writer import encode, encode_command, encode_commands
from shoal.node.server.config.config import Config
from shoal.node.server.plain import command_traits, merges
from shoal.node.server.plain.chosen_pipelines import Request, split_values
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.client_upstreams import Watch
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.splitting import CROSS_SLOT, Parts, parts_of
from shoal.node.server.plain.upstream import Upstream, renamed
from shoal.node.server.state.command_entry import ANY_SLOT, SEVERAL_SLOTS, CommandEntry
from shoal.node.server.state.transaction import EXEC_ARITY, Transaction, condition_keys, keys_of

_OK = b"+OK\r\n"
_QUEUED = b"+QUEUED\r\n"
_DISCARDED = b"-EXECABORT Transaction discarded because of"
_PERMANENT = (b"OOM ", b"MISCONF ", b"NOPERM ", b"NOREPLICAS ")
"""After another code, such as LOADING, a client may send the whole transaction again."""


def watch(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """Send WATCH over a dedicated upstream. EXEC must take the same one, because only that sees a change."""
    if client.session.transaction is not None:
        client.answer(b"-ERR WATCH inside MULTI is not allowed\r\n")
        return
    slot = entry.slot(argv) if client.is_sharded else client.database_slot
    watches_other_slot = client.is_sharded and client.watch is not None and client.watch.slot != slot
    if slot == SEVERAL_SLOTS or watches_other_slot:
        raise CommandError(CROSS_SLOT)
    request = Request(encode_command(argv), slot, may_write=False)

    def remember(replies: list[bytes]) -> bytes:
        """Record the watch. If earlier keys were watched on another upstream, EXEC must fail."""
        if replies == [_OK]:
            if client.watch is not None and client.watch.upstream is not request.upstream:
                unwatch(client)
                client.session.watched_key_changed()
            client.watch = Watch(slot, cast(Upstream, request.upstream))
        return replies[0]

    client.start(Operation([request], remember, client.upstreams.dedicated))


def unwatch(client: PlainClient) -> None:
    """End the client's watch on its primary, without waiting for the reply."""
    if client.watch is not None:
        client.watch.upstream.send_internal(b"UNWATCH")
        client.watch = None


def execute(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """Run EXEC: send the queued transaction, or reply with null if its watch has been lost."""
    session = client.session
    transaction = session.transaction
    has_changed = session.watched_changed
    if transaction is None:
        # Arguments that are no conditions, such as IFEQ, get the error of a server whose EXEC takes none.
        if len(argv) > 1 and not condition_keys(argv):
            session.unwatch()
            unwatch(client)
            raise CommandError(EXEC_ARITY)
        raise CommandError("ERR EXEC without MULTI")
    session.end_transaction()
    try:
        if transaction.broken:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        operation = _operation_for(client, transaction, entry, argv)
        known = client.forwarding.scripts
        operation.scripts = [
            each for one, line in transaction.queued for each in known.note(one.spec.name, line)
        ]
        _start(client, operation, has_changed=has_changed)
    finally:
        unwatch(client)


def execute_watched(client: PlainClient, request: Request) -> None:
    """Run a watched transaction that the compiled fast path has read and checked from MULTI to EXEC."""
    has_changed = client.session.watched_changed
    client.session.unwatch()
    # The client has had no reply yet, so it also gets those to MULTI and to each queued command.
    queued = _OK + _QUEUED * (request.count - 2)
    operation = Operation([request], lambda replies: queued + outcome_of(replies[0]))
    _start(client, operation, has_changed=has_changed)
    unwatch(client)


def _start(client: PlainClient, operation: Operation, *, has_changed: bool) -> None:
    """Send a transaction. A watched one takes the upstream of its watch, or gets null if that is lost.

    `has_changed` says that the watch is already broken, so that the transaction must not be sent.
    """
    if client.watch is None:
        client.start(operation)
        return
    null = encode(NULL_ARRAY, client.session.resp)
    if has_changed or not _still_watches(client, *client.watch):
        client.answer(operation.merge([null]))
    else:
        # If that upstream cannot run the request, this is the reply. No other has the watch.
        operation.fallback = null
        client.start_on(operation, [client.watch.upstream])
        client.exclusive_slot = ANY_SLOT  # the next command takes another upstream, so it has to wait


def _still_watches(client: PlainClient, slot: int, upstream: Upstream) -> bool:
    """Whether the upstream of a watch is open, and still leads to the slot's owner.

    A primary that has been replaced may not know it, while the client has read from its successor.
    """
    return not upstream.is_closed and client.forwarding.routes.owners[slot] is upstream.node


def _operation_for(
    client: PlainClient, transaction: Transaction, entry: CommandEntry, argv: Arguments
) -> Operation:
    """Make one request of a transaction, or one for each slot if it may be split. Raises CROSSSLOT.

    Splitting gives up atomicity, so it needs `cluster-plain-split-transactions`. WATCH or a condition on EXEC
    forbids it, because those must decide for the whole transaction.
    """
    config = client.forwarding.context.config
    slots = {client.database_slot}
    if client.is_sharded:
        slots = set(map(key_slot, keys_of(transaction, entry, argv)))
        if client.watch is not None:
            slots.add(client.watch.slot)
    if len(slots) <= 1:
        slot = next(iter(slots), client.keyless_slot)
        request = _request(config, slot, transaction.queued, argv)
        return Operation([request], lambda replies: outcome_of(replies[0]))
    if not config.cluster_plain_split_transactions or client.watch is not None or len(argv) > 1:
        raise CommandError(CROSS_SLOT)
    return _split(config, transaction, argv)


def _request(
    config: Config, slot: int, queued: list[tuple[CommandEntry, Arguments]], exec_: Arguments
) -> Request:
    """Make one request of MULTI, the queued commands and EXEC."""
    data = encode_commands([renamed(config, b"MULTI"), *[argv for _, argv in queued], exec_])
    may_write = any(command_traits.may_write(entry) for entry, _ in queued)
    return Request(data, slot, may_write, len(queued) + 2)


def outcome_of(replies: bytes) -> bytes:
    """Return the client's reply to EXEC, given the primary's replies from MULTI to EXEC.

    The client has seen QUEUED, so it must learn here what the primary has refused.
    """
    *earlier, last = split_values(replies)
    error = next(filter(merges.is_error, [*earlier, last]), None)
    if error is None or error.startswith(_DISCARDED):
        return last
    return b"%b: %b" % (_DISCARDED, error[1:].removeprefix(b"ERR "))


def _split(config: Config, transaction: Transaction, exec_: Arguments) -> Operation:
    """Split a transaction into one for each slot. A command without keys stays with the one before it."""
    queued: dict[int, list[tuple[CommandEntry, Arguments]]] = defaultdict(list)
    commands = [parts_of(entry, argv, splits_writes=True) for entry, argv in transaction.queued]
    slot = next(slot for parts in commands for slot in parts.by_slot if slot != ANY_SLOT)
    for index, (entry, argv) in enumerate(transaction.queued):
        if ANY_SLOT in commands[index].by_slot:
            commands[index] = Parts({slot: argv})
        for slot, part in commands[index].by_slot.items():
            queued[slot].append((entry, part))
    requests = [_request(config, slot, some, exec_) for slot, some in queued.items()]
    return Operation(requests, partial(_join, commands, list(queued)))


def _join(commands: list[Parts], slots: list[int], replies: list[bytes]) -> bytes:
    """Merge the results of a split transaction, in the order of its commands.

    If only some slots have refused their transaction, each of their commands gets the reason.
    """
    outcomes = list(map(outcome_of, replies))
    if all(map(merges.is_error, outcomes)):
        return outcomes[0]
    results = dict(zip(slots, map(_results, outcomes), strict=True))
    return merges.array([parts.merge([next(results[slot]) for slot in parts.by_slot]) for parts in commands])


def _results(outcome: bytes) -> Iterator[bytes]:
    """Yield the result of each command in one slot's transaction, or for each the error that aborted it."""
    if not merges.is_error(outcome):
        return iter(merges.elements(outcome))
    reason = outcome.removeprefix(_DISCARDED).lstrip(b": ")
    return repeat((b"-" if reason.startswith(_PERMANENT) else b"-ERR ") + reason)
