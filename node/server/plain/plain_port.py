"""Dispatches the commands on the plain port, the proxy for *plain clients*, which have no cluster support.

It checks only the client's login, permissions and state. The primary that runs a command checks the rest.

An `Operation` is the requests for one command, and the merge of their replies. Database 0 is sharded, unless
the cluster is a single shard. Any other lives on the shard that owns one slot, the client's `database_slot`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import cast

from shoal.cluster.slots import SLOT_COUNT
from shoal.node.commands.options import parse_cursor
from shoal.node.commands.spec import Flag, RunsOn
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode, encode_command
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.config.config import DIRECTIVES
from shoal.node.server.config.directive_types import NO_EFFECT
from shoal.node.server.dispatch import Dispatcher
from shoal.node.server.gate_checks import GateChecks
from shoal.node.server.plain import blocking_commands, command_traits, merges, tracking, transactions
from shoal.node.server.plain.all_slots import operation_for_all_slots
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.declared_merges import merge_of
from shoal.node.server.plain.forwarding import Forwarding
from shoal.node.server.plain.info import ClusterInfo
from shoal.node.server.plain.merges import Merge
from shoal.node.server.plain.monitor import Monitor
from shoal.node.server.plain.node_commands import NodeCommands, count_shard_subscribers
from shoal.node.server.plain.operation import Operation, timeout_for
from shoal.node.server.plain.splitting import Parts, parts_of
from shoal.node.server.plain.subscriber import Subscriber
from shoal.node.server.plain.upstream import Upstream
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.client_pause import Occasion
from shoal.node.server.state.client_state import Kind
from shoal.node.server.state.command_entry import ANY_SLOT, RUN_INSIDE_MULTI, SUBSCRIPTIONS, CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.gates import LOADING
from shoal.node.server.state.session import Session
from shoal.node.server.writes.pop_log import POPS

_Handler = Callable[[PlainClient, CommandEntry, Arguments], None]
_KINDS = {kind.value.upper().decode(): kind for kind in Kind}
_NO_ELEMENT = (b"$-1\r\n", b"*-1\r\n", b"_\r\n", b"*0\r\n")


class PlainPort:
    """Checks each command of a proxy client, and passes it to the handler that forwards or runs it."""

    def __init__(
        self,
        context: ServerContext,
        dispatcher: Dispatcher,
        checks: GateChecks,
        runner: CommandRunner,
        acl: AccessControl,
        blocked: BlockedClients,
        pubsub: PubSub,
    ) -> None:
        self._context = context
        self._dispatcher = dispatcher
        self._checks = checks
        self._runner = runner
        self._monitors = runner.monitors
        self.pubsub = pubsub
        """The clients' subscriptions. Their messages come over upstreams, so nothing is published here."""
        self.forwarding = Forwarding(context, blocked, acl.default, dispatcher.table)
        self.forwarding.follow_cluster()
        self._subscribers: dict[PlainClient, Subscriber] = {}
        self._monitoring: dict[PlainClient, Monitor] = {}
        self.node_commands = NodeCommands(self.forwarding, runner)
        self._info = ClusterInfo(self.node_commands.upstreams[2])
        self._handlers: dict[CommandEntry, _Handler] = {}
        # When a further check begins to apply, as under MONITOR, compiled forwarding must not skip it.
        context.gates.on_proxy_gate_closed = self.forwarding.disable_fast_path

    def admit(self, session: Session) -> None:
        """Make a new session a proxy client, whose commands go to `execute`."""
        client = PlainClient(self.forwarding, session)
        session.forwarding = client
        client.on_end = partial(self._end_subscriptions, client)
        session.divert = self.execute
        # In durable mode, the primary has already held the reply until its replicas had the write.
        session.skips_confirmation = True

    def execute(self, session: Session, argv: Arguments) -> None:
        """Start a command, or pause the client if its earlier requests must be answered first.

        They must be if the command could overtake them, if too many are under way, or if the client needs
        other upstreams because its database, protocol or user has changed. An unknown
        script is first fetched from the other nodes.
        """
        client = cast(PlainClient, session.forwarding)
        entry = self._dispatcher.table.look_up(argv)
        lacks_script = entry is not None and self.forwarding.scripts.lacks(entry.spec.name, argv)
        runs_alone = entry is None or lacks_script or not self._may_overlap(session, entry, argv)
        session_state = client.changed_session_state()
        exclusive_slot = -1 if entry is None or runs_alone else _exclusive_slot(client, entry, argv)
        must_wait = runs_alone or session_state is not None or client.is_full()
        drains_for = self.forwarding.context.gates.pause.drains_for
        must_wait |= bool(drains_for)  # only a client without requests can be held or closed
        if client.requests and (must_wait or exclusive_slot != client.exclusive_slot):
            client.pause(argv)
            return
        if drains_for and drains_for & Occasion.REMOVAL:
            self.forwarding.turn_away(client, session, argv)
            return
        if session_state is not None:
            client.switch_upstreams(session_state)
            if session.closing:  # it was tracking on the old upstreams
                return
        if lacks_script and not session.must_authenticate:
            self.node_commands.find_script(
                client, argv[1], partial(self._start_after_wait, client, entry, argv)
            )
        else:
            self._start(client, entry, argv)
        if runs_alone:
            client.pause()
        elif client.requests:
            client.exclusive_slot = exclusive_slot
        if client.fast_path_upstreams is None and not self._checks.proxy_needs_python(session):
            client.enable_fast_path()

    def _start_after_wait(self, client: PlainClient, entry: CommandEntry | None, argv: Arguments) -> None:
        """Start a command after the search for its script, unless the client has hung up meanwhile."""
        if not client.end_if_abandoned():
            self._start(client, entry, argv)

    def _start(self, client: PlainClient, entry: CommandEntry | None, argv: Arguments) -> None:
        """Start a command that need not wait. It uses up a preceding CLIENT CACHING, even if it fails."""
        self._start_or_refuse(client, entry, argv)
        if client.caching is not None:
            tracking.command_started(client, entry)

    def _start_or_refuse(self, client: PlainClient, entry: CommandEntry | None, argv: Arguments) -> None:
        """Start a command, or reply with an error if it is unknown, malformed or not allowed."""
        if entry is None:
            self._dispatcher.execute_here(client.session, argv)  # reports the error
            return
        try:
            self._dispatcher.table.find(argv)  # only to check the arity
        except CommandError as error:
            self._refuse(client, None, argv, error)
            return
        try:
            self._check_and_start(client, entry, argv)
        except CommandError as error:
            self._refuse(client, entry, argv, error)

    def _may_overlap(self, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
        """Whether a command may start before the earlier ones are answered, and later ones before it is.

        That holds for commands that MULTI only queues, and for PUBLISH and commands with keys on the client's
        default upstreams. A command on another upstream could overtake them or be overtaken.
        """
        if session.transaction is not None and entry.spec.name not in RUN_INSIDE_MULTI:
            return True
        if entry.spec.name in ("WATCH", "EXEC", *SUBSCRIPTIONS) or self._is_at_least_once_pop(entry):
            return False
        if command_traits.is_blocking(entry, argv) or command_traits.needs_dedicated_upstream(entry):
            return False
        return entry.names_keys or entry.spec.name == "PUBLISH"

    def _is_at_least_once_pop(self, entry: CommandEntry) -> bool:
        """Whether the primary keeps this pop's element until the client is known to have received it."""
        return self._context.config.at_least_once_pops and entry.spec.name in POPS

    def _refuse(
        self, client: PlainClient, entry: CommandEntry | None, argv: Arguments, error: CommandError
    ) -> None:
        """Reply with an error. If that aborts a transaction, its watch ends too."""
        was_queuing = client.session.transaction is not None
        client.answer(encode(self._dispatcher.refuse(client.session, entry, argv, error), 2))
        if was_queuing and client.session.transaction is None:
            transactions.unwatch(client)

    def _check_and_start(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Check the client's login and permissions, and then queue the command or call its handler."""
        session = client.session
        name = entry.spec.name
        if not self._checks.admits_on_proxy(session, entry, argv):
            return
        session.last_entry = entry
        session.total_commands += 1
        if entry not in self._handlers:
            self._handlers[entry] = self._handler_for(entry)
        if session.transaction is not None and name not in RUN_INSIDE_MULTI:
            self._queue(client, entry, argv)
        else:
            # The runner itself shows MONITOR clients what runs here.
            handler = self._handlers[entry]
            if self._monitors.sessions and handler not in (self._run_here, self._ping, _refuse_always):
                self._show_to_monitors(session, entry, argv)
            handler(client, entry, argv)

    def _show_to_monitors(self, session: Session, entry: CommandEntry, argv: Arguments) -> None:
        """Show a forwarded command to MONITOR clients. A transaction's commands appear at its EXEC."""
        transaction = session.transaction
        if entry.spec.name == "EXEC" and transaction is not None and not transaction.broken:
            for queued in transaction.queued:
                self._monitors.feed_forwarded(session, *queued)
        self._monitors.feed_forwarded(session, entry, argv)

    def _handler_for(self, entry: CommandEntry) -> _Handler:
        """Choose a command's handler by its name, or else by the `RunsOn` that it declares."""
        by_name: dict[str, _Handler] = {
            "WATCH": transactions.watch,
            "EXEC": transactions.execute,
            "WAIT": blocking_commands.wait_for_replicas,
            "WAITAOF": blocking_commands.wait_for_replicas,
            "CLIENT|UNBLOCK": self.node_commands.unblock,
            "CLIENT|LIST": self.node_commands.list_or_kill_clients,
            "CLIENT|KILL": self.node_commands.list_or_kill_clients,
            "PUBSUB|SHARDNUMSUB": count_shard_subscribers,
            "PING": self._ping,
            "INFO": self._info.ask,
            "MONITOR": self._monitor,
            "SCRIPT|FLUSH": self._flush_scripts,
            "SCAN": _scan,
            "FLUSHALL": _flush_all,
            "CONFIG|SET": self._set_directives,
            **dict.fromkeys(tracking.COMMANDS, tracking.forward),
            **dict.fromkeys(SUBSCRIPTIONS, self._change_subscriptions),
        }
        by_place: dict[RunsOn, _Handler] = {
            RunsOn.ENTRY: self._run_here,
            RunsOn.ANY_NODE: self._run_here,
            RunsOn.ANY_SHARD: self._forward,
            RunsOn.ONLY_SHARD: self._ask_only_shard,
            RunsOn.ALL_SLOTS: self._ask_all_slots,
            RunsOn.DATABASE_SHARDS: self._ask_database,
            RunsOn.WORKING_SHARDS: self.node_commands.ask_nodes,
            RunsOn.WORKING_NODES: self.node_commands.ask_nodes,
            RunsOn.ALL_SHARDS: self._tell_all_shards,
            RunsOn.USUAL_PORT: _refuse_always,
            RunsOn.CLUSTER_PORT: _refuse_always,
        }
        return by_name.get(entry.spec.name) or by_place[entry.spec.runs_on or RunsOn.ANY_SHARD]

    # --- on the proxy ------------------------------------------------------------------------------

    def _run_here(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run a command on the proxy. If it ends a watch, subscription or tracking, tell the primaries."""
        session = client.session
        runner = self._runner
        name = entry.spec.name
        if name in ("UNWATCH", "RESET") or (name == "DISCARD" and session.transaction is not None):
            transactions.unwatch(client)
        if name == "RESET":
            self._end_subscriptions(client)
            tracking.reset(client)
        reply = runner.run(session, entry, argv)
        if session.blocked is not None:
            session.blocked.argv = argv  # the runner needs the command again when the wait ends
        runner.finish(session, entry, argv, reply)
        # Another database or protocol needs other upstreams. After any other change, such as a new user, the
        # session calls `session_changed` itself.
        if name in ("SELECT", "HELLO"):
            client.session_changed()

    def _ping(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Fail a load balancer's check while this node loads its files. It has no routes until then."""
        if self._context.saved_view is not None:
            raise CommandError(LOADING)
        self._run_here(client, entry, argv)

    def _queue(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Queue a command of a transaction on the proxy, or raise CommandError if it cannot be in one."""
        name = entry.spec.name
        handler = self._handlers[entry]
        if handler is _refuse_always:
            handler(client, entry, argv)
        if not command_traits.may_be_queued(entry, is_sharded=client.is_sharded):
            raise CommandError(f"ERR '{entry.spec.full_name}' cannot run in a transaction on the plain port")
        # PLAIN-SCAN is SCAN with a cursor that any node can continue.
        line = [b"PLAIN-SCAN", *argv[1:]] if name == "SCAN" else argv
        client.answer(encode(self._dispatcher.queue(client.session, entry, line, entry.flag_bits), 2))

    def _change_subscriptions(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run SUBSCRIBE or UNSUBSCRIBE, or their forms for patterns and shard channels."""
        if client not in self._subscribers:
            self._subscribers[client] = Subscriber(client, self.pubsub)
        subscriber = self._subscribers[client]
        name = entry.spec.name.removesuffix("SUBSCRIBE")
        change = subscriber.unsubscribe if name.endswith("UN") else subscriber.subscribe
        change(_KINDS[name.removesuffix("UN")], argv[1:])

    def _monitor(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        self._monitoring.setdefault(client, Monitor(client, self._monitors)).start(argv)

    def _end_subscriptions(self, client: PlainClient) -> None:
        """End a client's subscriptions and MONITOR, at RESET or when it disconnects."""
        if (monitor := self._monitoring.pop(client, None)) is not None:
            monitor.end()
        if (subscriber := self._subscribers.pop(client, None)) is not None:
            subscriber.end()

    # --- on the primaries --------------------------------------------------------------------------

    def _forward(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Send a command to the owner of its keys. MGET and its kin are split by slot.

        A command that may block or take long gets a dedicated upstream, so that it holds up no other client.
        So does a pop under `at-least-once-pops`: if that upstream breaks, the primary pushes the element
        back.
        """
        if client.is_sharded:
            parts = parts_of(entry, argv, splits_writes=self._context.config.cluster_plain_split_transactions)
        else:
            parts = Parts({client.database_slot: argv})
        requests = [
            Request(
                encode_command(part),
                client.keyless_slot if slot == ANY_SLOT else slot,
                command_traits.may_write(entry),
            )
            for slot, part in parts.by_slot.items()
        ]
        operation = Operation(
            requests, parts.merge, scripts=self.forwarding.scripts.note(entry.spec.name, argv)
        )
        operation.timeout = timeout_for(client.session, entry, argv, client.session.steady_ms)
        if entry.spec.name == "XREAD":
            blocking_commands.pin_stream_ids(operation, client.session, entry, argv)
        if self._is_at_least_once_pop(entry):
            operation.upstreams = client.upstreams.dedicated
            operation.merge = partial(_end_pop, client, requests[0])
            client.receipts.pop_begins()
        is_blocking_plug_in = bool(entry.spec.plug_in and entry.flag_bits & Flag.BLOCKING)
        operation.may_block = operation.timeout is not None or is_blocking_plug_in
        if command_traits.is_blocking(entry, argv) or command_traits.needs_dedicated_upstream(entry):
            operation.upstreams = client.upstreams.dedicated
        client.start(operation)

    def _ask_only_shard(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Forward a command that needs all keys of the database on one shard."""
        if len(client.slot_of_each_shard) > 1:
            raise CommandError(
                f"ERR '{entry.spec.full_name}' would cover only one shard of database 0."
                " Use a database above 0, or a node's client port."
            )
        self._forward(client, entry, argv)

    def _ask_all_slots(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run a command such as KEYS on each slot exactly once. A database above 0 needs only its shard."""
        if client.session.db.index:
            self._forward(client, entry, argv)
        else:
            routes = self.forwarding.routes
            merge = merge_of(entry, argv, self._context.rng)
            client.start(operation_for_all_slots(routes, argv, merge, is_write=entry.is_write))

    def _ask_database(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run a command such as SCRIPT LOAD on each primary that has keys of the client's database."""
        handler = self.node_commands.ask_database if client.is_sharded else self._forward
        handler(client, entry, argv)

    def _tell_all_shards(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Send a command to every primary, or to one if it changes functions that the nodes share."""
        slots = self.forwarding.routes.slot_of_each_shard
        if command_traits.changes_functions(entry) and self._context.gates.shares_state:
            slots = [client.keyless_slot]
        _send_to_each(client, slots, entry, argv, merge_of(entry, argv, self._context.rng))

    def _flush_scripts(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run SCRIPT FLUSH on all proxies first, or they would load the scripts on the primaries again."""
        self.node_commands.forget_scripts(client, argv, partial(self._tell_all_shards, client, entry, argv))

    def _set_directives(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run CONFIG SET here if the nodes share their configuration, or else on all primaries.

        From here, `cluster-shared-state` spreads the change to all nodes. A directive that has no effect is
        not worth that, or an error.
        """
        known = [DIRECTIVES.get(name.decode("latin-1").lower()) for name in argv[2::2]]
        effective = [each for each in known if each is not None and not each.caveat.startswith(NO_EFFECT)]
        for directive in effective:
            if directive.mutable and not directive.shareable:
                raise CommandError(
                    f"ERR '{directive.name}' belongs to one node. Set it on that node's client port."
                )
        handler = self._run_here if effective and self._context.gates.shares_state else self._tell_all_shards
        handler(client, entry, argv)


def _exclusive_slot(client: PlainClient, entry: CommandEntry, argv: Arguments) -> int:
    """Return the slot that routes a keyless command in a sharded database, or -1 for any other command.

    Commands are in flight together only if this value is equal. So a PUBLISH cannot overtake a write that
    went to another shard.
    """
    if not client.is_sharded or client.session.transaction is not None:
        return -1
    is_keyless_script = entry.script_at and argv[2:3] == [b"0"]
    has_keys = entry.names_keys and not is_keyless_script
    return -1 if has_keys else client.keyless_slot


def _end_pop(client: PlainClient, request: Request, replies: list[bytes]) -> bytes:
    """Return a pop's reply. If it has an element, note that the client has yet to acknowledge that."""
    has_element = not (merges.is_error(replies[0]) or replies[0] in _NO_ELEMENT)
    client.receipts.pop_ends(cast(Upstream, request.upstream) if has_element else None)
    return replies[0]


def _send_to_each(
    client: PlainClient, slots: list[int], entry: CommandEntry, argv: Arguments, merge: Merge
) -> None:
    """Send a command unchanged to the owner of each of these slots, and merge their replies."""
    data = encode_command(argv)
    upstreams = client.upstreams.dedicated if command_traits.needs_dedicated_upstream(entry) else None
    requests = [Request(data, slot, command_traits.may_write(entry)) for slot in slots]
    client.start(Operation(requests, merge, upstreams))


def _flush_all(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """Run FLUSHALL once for each slot. It may take long, so it uses dedicated upstreams."""
    merge = merges.unless_failed(merges.first, is_write=True)
    operation = operation_for_all_slots(client.forwarding.routes, argv, merge, is_write=True)
    operation.upstreams = client.upstreams.dedicated
    client.start(operation)


def _scan(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """Send SCAN to the database's primary, or in database 0 to the owner of the slot in its cursor."""
    slot = parse_cursor(argv[1]) % SLOT_COUNT if client.is_sharded else client.database_slot
    client.start(Operation([Request(encode_command([b"PLAIN-SCAN", *argv[1:]]), slot, may_write=False)]))


def _refuse_always(client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
    """Refuse a command that the plain port never runs, such as PSYNC."""
    raise CommandError(cast(str, command_traits.refusal_of(entry)))
