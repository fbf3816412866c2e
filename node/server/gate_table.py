"""Every check before a command, in the order in which Redis's clients expect errors.

Clients' commands, queued commands and scripts' commands all pass this table, in both builds. A replay does
not. `Gate` explains the columns. Compiled code leaves a command to Python if any gate closes it,
except for a write that names none of the keys in flight, and for the command after ASKING in an open slot.
A gate that keeps a node from serving takes its `when` from `conditions/table.py`, so that operators see it.

A gate *closes* a command if it applies to it. It then refuses the command, delays it or lets a rule decide.
A client with `is_link` is the connection on which a node's proxy forwards its clients' commands.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.commands.spec import Flag
from shoal.node.scripting.shebang import ScriptFlag
from shoal.node.server.clients.nacks import NO_PRIMARY
from shoal.node.server.clients.own_database import MAY_LEAVE_DATABASE
from shoal.node.server.cluster.single_shard.command_check import uses_keys
from shoal.node.server.conditions import table as conditions
from shoal.node.server.durable.command_check import is_about_keys, uses_data
from shoal.node.server.gate_checks import LOGINS, NOT_CAUGHT_UP, GateChecks
from shoal.node.server.scripting.checks import ScriptChecks
from shoal.node.server.state.client_pause import Occasion
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import SUBSCRIPTIONS, CommandEntry
from shoal.node.server.state.gates import (
    LOADING,
    READ_ONLY_REPLICA,
    SAME,
    SHARED_IN_TRANSACTION,
    Gate,
    InScript,
    has_keys_in_flight,
)


def having(flags: Flag) -> Callable[[CommandEntry], object]:
    """Return the test of a gate that applies to the commands with any of these flags."""
    return lambda command: command.flag_bits & int(flags)


def lacking(flags: Flag) -> Callable[[CommandEntry], object]:
    return lambda command: not command.flag_bits & int(flags)


def all_but(*names: str) -> Callable[[CommandEntry], object]:
    return lambda command: command.spec.name not in names


def until_first_write(start: str = SAME) -> InScript:
    """Apply a gate to a script's commands only until its first write, because it must then finish.

    `start` is the error for a script whose declared flags close the gate before it starts.
    """
    return InScript(SAME, start, lambda run: not run.wrote, rank=4)


ALL = all_but()
WRITES = having(Flag.WRITE)
MAY_WRITE = having(Flag.WRITE | Flag.MAY_REPLICATE)
SHARED_CHANGES = frozenset(
    {"ACL|SETUSER", "ACL|DELUSER", "ACL|LOAD", "CLUSTER|CONFIG-SET"}
    | {"FUNCTION|LOAD", "FUNCTION|DELETE", "FUNCTION|FLUSH", "FUNCTION|RESTORE"}
)
PUBLISHING = frozenset({"PUBLISH", "SPUBLISH"})
REPAIRS = frozenset({"EXEC", "FLUSHALL"})
"""The commands that an operator may need so that a node can catch up with the shared state."""

OOM = "OOM command not allowed when used memory > 'maxmemory'."
CANNOT_SAVE = (
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. "
)

# The gates that compiled code knows by name
ASKING_NEEDS_PYTHON = "ASKING needs Python"
MARKER_FOR_A_WRITE = "marker for a write"
MARKER_FOR_A_READ = "marker for a read"
REPLICA_NEEDS_PYTHON = "replica needs Python"
SLOT = "slot"

# In `when`, `g` is the server's `Gates`. In `client`, `c` is the client's `ClientConditions`.
# fmt: off
GATES = (
    Gate("unknown to the emulated server", ALL, GateChecks.check_emulated_name, on_proxy=True,
         when=lambda g: g.emulation, script=None),
    Gate("authentication", lacking(Flag.NO_AUTH), "NOAUTH Authentication required.",
         client=lambda c: c.must_authenticate, script=None, on_proxy=True),
    Gate("transaction", having(Flag.NO_MULTI), "ERR Command not allowed inside a transaction",
         client=lambda c: c.transaction, script=None, on_proxy=True),
    Gate("shared change in a transaction", lambda command: command.spec.name in SHARED_CHANGES,
         SHARED_IN_TRANSACTION, when=lambda g: g.shares_state, client=lambda c: c.transaction, script=None),
    Gate("catching up", uses_data,
         GateChecks.hold_for_shared_state, when=lambda g: g.shared_state_due_ms, script=None),
    Gate("login while catching up", lambda command: command.spec.name in LOGINS,
         GateChecks.hold_for_shared_state, when=lambda g: g.shared_state_due_ms, script=None, on_proxy=True),
    Gate("ACL", ALL, GateChecks.check_acl, on_proxy=True,
         client=lambda c: c.restricted, script=InScript(ScriptChecks.check_acl, rank=2), is_compiled=True),
    Gate("another database", lambda command: command.spec.name in MAY_LEAVE_DATABASE,
         GateChecks.check_database, client=lambda c: c.is_link, script=InScript(ScriptChecks.check_database)),

    # An outage puts the remaining checks off.
    Gate("outage of writes", MAY_WRITE, GateChecks.hold_for_outage,
         when=lambda g: g.cannot_confirm, script=None),
    Gate("outage", uses_keys, GateChecks.hold_for_outage,
         when=lambda g: g.delays_clients or (g.cannot_confirm and g.has_linearizable_reads), script=None),

    Gate("link to a replica", all_but(*SUBSCRIPTIONS, "PLAIN-PART"), NO_PRIMARY,
         when=lambda g: not g.is_primary, client=lambda c: c.is_link, script=None),
    Gate("redirected write", WRITES, GateChecks.redirect, script=None,
         when=lambda g: g.redirects, client=lambda c: c.follows_redirects),
    Gate("redirected read", having(Flag.READONLY), GateChecks.redirect, script=None,
         when=lambda g: g.redirects, client=lambda c: c.follows_redirects and not c.readonly),
    Gate("single shard is down", uses_keys, GateChecks.check_single_shard, script=None,
         client=lambda c: not c.is_link,
         when=lambda g: g.serves_any_slot
                        and (not g.cluster_ok or g.durability_problem or g.lacks_durable_replicas)),
    Gate("write on a single shard's replica", WRITES, GateChecks.check_single_shard,
         when=lambda g: g.is_shard_replica, script=None),
    Gate("first read on a single shard's replica", uses_keys, GateChecks.check_single_shard, script=None,
         when=lambda g: g.is_shard_replica, client=lambda c: not (c.readonly and c.reads_replica)),

    # In durable mode, only the replies about data wait for confirmation.
    Gate("reply without data", lambda command: not uses_data(command), GateChecks.check_durable, script=None,
         when=lambda g: g.is_durable, client=lambda c: not c.skips_confirmation, closes_exec=False),
    Gate("reply with data", uses_data, GateChecks.check_durable,
         when=lambda g: g.is_durable, script=None,
         client=lambda c: c.skips_confirmation or c.has_silent_command or c.reply_mode is not ReplyMode.ON),
    Gate("data in doubt", ALL, GateChecks.check_durable,
         when=conditions.IN_DOUBT.when, script=None),
    Gate("read beside unconfirmed writes", having(Flag.READONLY), GateChecks.check_durable,
         when=lambda g: g.shows_no_unconfirmed, script=None, closes_exec=False),

    Gate(SLOT, lambda command: command.uses_database or command.writes_any_key, GateChecks.check_slot,
         when=lambda g: g.served, script=InScript(ScriptChecks.check_slots), is_compiled=True),

    Gate("scan of a link", lambda command: command.spec.name == "PLAIN-SCAN", GateChecks.check_scan,
         when=lambda g: g.served, client=lambda c: c.is_link, script=None),
    Gate("slots of a link", lambda command: command.spec.name in ("PLAIN-KEYS", "PLAIN-FLUSH"),
         GateChecks.check_covered, when=lambda g: g.served, client=lambda c: c.is_link, script=None),

    Gate("not caught up", lambda command: uses_keys(command) and command.spec.name not in REPAIRS,
         NOT_CAUGHT_UP, when=conditions.CATCHING_UP.when, script=None),
    Gate("repair before catching up", lambda command: command.spec.name in REPAIRS, GateChecks.check_repair,
         when=conditions.CATCHING_UP.when, script=None),

    Gate("eviction", ALL, GateChecks.make_room,
         when=lambda g: g.config.maxmemory and not g.is_script_suspended, script=None, is_compiled=True),
    Gate("out of memory", having(Flag.DENYOOM), OOM,
         when=conditions.MEMORY_FULL.when,
         script=InScript(SAME, "OOM allow-oom flag is not set on the script, can not run it when used memory"
                               " > 'maxmemory'",
                         lambda run: not (run.wrote or run.script.flags & ScriptFlag.ALLOW_OOM), rank=6)),

    Gate("read-only replica", WRITES, READ_ONLY_REPLICA,
         when=lambda g: not g.is_primary and g.config.replica_read_only,
         script=until_first_write("READONLY Can not run script with write flag on readonly replica")),
    Gate("failed snapshot", WRITES,
         CANNOT_SAVE + "Commands that may modify the data set are disabled, because this instance is"
         " configured to report errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error"
         " option). Please check the Redis logs for details about the RDB error.",
         when=lambda g: g.is_primary and conditions.FAILED_SNAPSHOT.when(g),
         script=until_first_write(
             CANNOT_SAVE + "Writable scripts are blocked. Use 'no-writes' flag for read only scripts.")),
    Gate("failed AOF", WRITES, "MISCONF Errors writing to the AOF file: {gates.aof_error}",
         when=lambda g: g.is_primary and conditions.FAILED_AOF.when(g), script=until_first_write()),
    Gate("too few replicas", WRITES, "NOREPLICAS Not enough good replicas to write.",
         when=conditions.TOO_FEW_REPLICAS.when,
         script=until_first_write()),
    Gate("unconfirmed read", is_about_keys, "NOREPLICAS Not enough good replicas to confirm a read.",
         when=lambda g: g.lacks_durable_replicas and g.has_linearizable_reads, script=None),

    Gate("subscriber", all_but(*SUBSCRIPTIONS, "PING"), GateChecks.check_subscriber,
         client=lambda c: c.subscriptions is not None, script=None, on_proxy=True),
    Gate("stale replica", lacking(Flag.STALE),
         "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
         when=lambda g: conditions.NOT_IN_SYNC.when(g) and not g.config.replica_serve_stale_data,
         script=InScript("ERR Can not execute the command on a stale replica", SAME, rank=1)),
    Gate("loading", lacking(Flag.LOADING), LOADING,
         when=conditions.LOADING.when, script=None),
    Gate("loading beside the old data", having(Flag.NO_ASYNC_LOADING), LOADING,
         when=lambda g: g.async_loading and not g.loading, script=None),
    Gate("replica's link", having(Flag.READONLY | Flag.WRITE | Flag.MAY_REPLICATE),
         "ERR Replica can't interact with the keyspace",
         client=lambda c: c.is_replica_link, script=None),
    Gate("busy script", lacking(Flag.ALLOW_BUSY), GateChecks.check_busy,
         when=conditions.BUSY.when, script=None),

    # Unlike in Redis, an operator can end a pause that is too long.
    Gate("pause", all_but("CLIENT|UNPAUSE", "PLAIN-ENTRY", "PLAIN-LINK", "PLAIN-PART"),
         GateChecks.hold_for_pause,
         when=lambda g: g.pause.until_ms, client=lambda c: not c.is_replica_link, script=None),
    Gate("pending pause", lambda command: command.spec.name == "MIGRATE", GateChecks.hold_until_resumed,
         when=lambda g: g.pause.failover_is_pending or g.pause.drains_for & Occasion.STOP, script=None),
    Gate("draining proxy", lambda command: MAY_WRITE(command) or command.spec.name == "EXEC",
         GateChecks.hold_on_proxy, script=None, on_proxy=True,
         when=lambda g: g.pause.drains_for, client=lambda c: c.divert),
    Gate("delayed shutdown", ALL, GateChecks.hold_for_delayed_shutdown,
         when=lambda g: g.pause.shutdown_holds_writes, script=None),
    Gate("first write", lambda command: MAY_WRITE(command) and command.spec.name not in PUBLISHING,
         GateChecks.hold_first_write, when=lambda g: g.awaits_open_record,
         script=InScript(ScriptChecks.check_first_write)),
    Gate("handoff", ALL, GateChecks.hold_leaving,
         when=conditions.HANDOFF.when, script=None),
    Gate("keys in flight",
         lambda command: command.is_write or command.writes_any_key or command.script_at > 0,
         GateChecks.hold_leaving, when=has_keys_in_flight, script=None),

    Gate("option of a newer server", ALL, GateChecks.check_emulated_options, on_proxy=True,
         when=lambda g: g.emulation, script=InScript(ScriptChecks.check_emulated_options)),

    # No later gate redirects or holds a client's command, which would use up the fault.
    Gate("fault of a test", ALL, GateChecks.intercept, on_proxy=True,
         when=lambda g: g.interceptor, script=InScript(ScriptChecks.show_to_interceptor)),

    # Without enough replicas, writes are refused. A script that gets here all the same can only read.
    Gate(MARKER_FOR_A_WRITE, lambda command: MAY_WRITE(command) and is_about_keys(command),
         GateChecks.request_marker,
         when=lambda g: g.sends_markers and not g.lacks_durable_replicas, script=None, is_compiled=True),
    Gate(MARKER_FOR_A_READ, is_about_keys, GateChecks.request_marker,
         when=lambda g: g.sends_markers and g.has_linearizable_reads, script=None, is_compiled=True),

    # Only for scripts
    Gate("script on a stale replica", lacking(Flag.STALE), None,
         when=lambda g: g.is_stale_replica,
         script=InScript(start="MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no'"
                               " and 'allow-stale' flag is not set on the script.",
                         only_if=lambda run: not run.script.flags & ScriptFlag.COMPATIBLE, rank=0)),
    Gate("one shard of several",
         lambda command: command.spec.needs_whole_database and not command.flag_bits & Flag.BLOCKING, None,
         client=lambda c: c.is_link, script=InScript(ScriptChecks.check_whole), is_compiled=True),
    Gate("read-only script", MAY_WRITE, None, is_compiled=True,
         script=InScript("ERR Write commands are not allowed from read-only scripts.",
                         only_if=lambda run: run.read_only, rank=3)),
    Gate("script that writes, run as read-only", WRITES, None, is_compiled=True,
         script=InScript(start="ERR Can not execute a script with write flag using *_ro command.",
                         only_if=lambda run: run.read_only, rank=5)),

    # States that only Python implements
    Gate("monitor", ALL, None, script=None, on_proxy=True,
         when=lambda g: g.has_monitors),
    Gate("server needs Python", ALL, None, script=None,
         when=lambda g: g.measures_every_reply or g.is_script_suspended),
    Gate("cluster is down", ALL, None, script=None,
         when=lambda g: not g.cluster_ok),
    Gate("client needs Python", ALL, None, script=None,
         client=lambda c: (c.no_touch or c.reply_mode is not ReplyMode.ON or c.is_redirect_target
                           or c.is_replay or c.divert or c.unreceived_pops)),
    Gate(ASKING_NEEDS_PYTHON, ALL, None, script=None,
         client=lambda c: c.asking),
    Gate(REPLICA_NEEDS_PYTHON, ALL, None, script=None,
         client=lambda c: c.is_replica_link),
)
# fmt: on
