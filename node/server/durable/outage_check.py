"""Decides which commands wait during an outage, instead of running or being refused.

How it arises: a primary in durable mode has too few replicas, or they have stopped confirming. The reply to
a new write would be held.
Why it matters: a client that gives up on the reply to a pop has lost the element. And a worker that gets an
error for a pop may exit. Each retry of any other write would run again.
The rule: no write starts while it cannot be confirmed. It waits until absent replicas have had time to
reconnect, and then gets NOREPLICAS. It waits longer for stalled ones, and so does a pop. With
`cluster-single-shard`, every command that could not be served waits at first (`delays_clients`).
Why it ends: each of these waits lasts at most a node timeout plus five seconds (`Outage.limit_ms`). Only a
command that blocks goes on waiting, until its own timeout.
"""

from __future__ import annotations

from shoal.node.commands.spec import Flag, KeyUse
from shoal.node.commands.timeouts import parse_timeout
from shoal.node.resp.parser import Arguments
from shoal.node.server.cluster.single_shard.command_check import uses_keys, why_unavailable
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

_TAKES = KeyUse.ACCESS | KeyUse.DELETE
_COLLECTIONS = frozenset({"list", "set", "sorted-set"})


def waits_for_outage(
    context: ServerContext, session: Session, entry: CommandEntry, argv: Arguments, *, may_write: bool
) -> bool:
    """Whether to postpone this command until the shard can serve or confirm it.

    Writes and linearizable reads wait while the replicas may only be reconnecting or slow. After that, only
    pops do. In a long outage, and on a proxy's connection (`is_link`), only blocking pops do. Any other may
    have the reads of the proxy's other clients behind it.
    """
    gates = context.gates
    cluster = context.cluster
    if cluster is None or session.is_replica_link or not uses_keys(entry):
        return False
    needs_replicas = may_write or context.config.cluster_durable_linearizable_reads
    if gates.delays_clients:
        return (needs_replicas and gates.cannot_confirm) or bool(why_unavailable(context, is_write=may_write))
    if not (needs_replicas and gates.cannot_confirm and cluster.view.state_ok):
        return False
    if not (gates.lacks_durable_replicas or gates.durability_problem):
        return True
    must_block = session.is_link or gates.has_long_outage
    if must_block and (session.transaction or timeout_of(entry, argv, session.now_ms) is None):
        return False
    return _has_pop(session, entry)


def _has_pop(session: Session, entry: CommandEntry) -> bool:
    """Whether the command is a pop, or the EXEC of a transaction with one."""
    transaction = session.transaction
    if transaction is not None and transaction.broken:
        return False
    if transaction is not None and entry.spec.name == "EXEC":
        return any(_is_pop(queued) for queued, _ in transaction.queued)
    return _is_pop(entry)


def _is_pop(entry: CommandEntry) -> bool:
    """Whether this is a write that can block, or that takes elements from a list, a set or a sorted set."""
    spec = entry.spec
    takes = spec.group in _COLLECTIONS and any(_TAKES in keys.use for keys in spec.keys)
    return entry.changes_data and (takes or Flag.BLOCKING in spec.flags)


def timeout_of(entry: CommandEntry, argv: Arguments, now_ms: int) -> int | None:
    """The timeout of a blocking command in milliseconds, or None. Raises CommandError if it is invalid.

    The result is 0 for a command that blocks for ever, and None for one that does not block.
    """
    spec = entry.spec
    if Flag.BLOCKING not in spec.flags:
        return None
    if spec.name in ("XREAD", "XREADGROUP", "PLAIN-XREAD"):
        from shoal.node.commands.stream.read_options import parse_read  # streams are loaded on first use

        return parse_read(argv[1:], spec.name, now_ms).block_ms
    names = [argument.name for argument in spec.arguments]
    if names[:1] == ["timeout"]:
        return parse_timeout(argv[entry.skip], now_ms)
    return parse_timeout(argv[-1], now_ms) if names[-1:] == ["timeout"] else None
