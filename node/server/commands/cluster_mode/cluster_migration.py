"""The commands for atomic slot migration: those of Valkey 9 and those of Redis 8.4.

A set of slots is an integer with one bit for each.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from shoal.cluster.slot_sets import ranges_to_bits, slots_of
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.node.commands.counts import parse_slot
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.cluster.single_shard.single_shard import check_slots_may_move
from shoal.node.server.commands.cluster_mode.cluster import DISABLED, cluster_of
from shoal.node.server.server_session import ServerSession

if TYPE_CHECKING:
    from shoal.node.server.cluster.migration.job import Job
    from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations

_WRONG_ARITY = "ERR wrong number of arguments for 'cluster|migration' command"
_UNKNOWN_ARGUMENT = "ERR unknown argument"


def migrations_of(session: ServerSession) -> SlotMigrations:
    if session.server.slot_migrations is None:
        raise CommandError(DISABLED)
    return session.server.slot_migrations


# --- Valkey's commands, which are sent to the source ---------------------------------------------------


def cluster_migrateslots(session: ServerSession, *args: bytes) -> Reply:
    """Start exports, each given as `SLOTSRANGE first last ... NODE id [AUTH user password] [RATE bytes]`.

    All are checked first, so that either all start or none.
    """
    migrations = migrations_of(session)
    view = cluster_of(session).view
    wanted = []
    named_slots = 0
    rest = args
    while rest:
        slots, rest = take_ranges(rest)
        check_can_export(session, slots)
        if slots & named_slots:
            raise CommandError("ERR Slot ranges in migrations overlap")
        if len(rest) < 2 or _keyword(rest[0]) != b"NODE":
            raise CommandError(SYNTAX_ERROR)
        target = find_target(view, rest[1])
        credentials, rest = _take_option(rest[2:], b"AUTH", 2)
        rate, rest = _take_option(rest, b"RATE", 1)
        wanted.append((slots, target, credentials, _parse_rate(*rate) if rate else 0))
        named_slots |= slots
    for slots, target, credentials, limit in wanted:
        migrations.start_export(slots, target, credentials=credentials, rate=limit)
    return OK


def cluster_getslotmigrations(session: ServerSession) -> Reply:
    return [job.valkey_status() for job in reversed(migrations_of(session).jobs.values())]


def cluster_cancelslotmigrations(session: ServerSession) -> Reply:
    migrations = migrations_of(session)
    exports = [job for job in migrations.running if job.is_export]
    if not exports:
        raise CommandError("ERR No migrations ongoing")
    for job in exports:
        migrations.cancel(job)
    return OK


# --- Redis's command, which is sent to the target ------------------------------------------------------


def cluster_migration(session: ServerSession, action: bytes, *args: bytes) -> Reply:
    """CLUSTER MIGRATION: start an import, report on migrations, or cancel some and return how many."""
    migrations = migrations_of(session)
    match action.upper():
        case b"IMPORT":
            return _import(session, args)
        case b"STATUS":
            return [job.redis_status() for job in _select_jobs(migrations, args)]
        case b"CANCEL":
            return sum(map(migrations.cancel, _select_jobs(migrations, args)))
    raise CommandError(_UNKNOWN_ARGUMENT)


def _import(session: ServerSession, bounds: Sequence[bytes]) -> Reply:
    """Start to import the slot ranges in `bounds`, which one other primary must own.

    Returns the job's name.
    """
    migrations = migrations_of(session)
    view = cluster_of(session).view
    if len(bounds) % 2:
        raise CommandError(_WRONG_ARITY)
    slots = _parse_ranges(bounds)
    if not view.myself.is_primary:
        raise CommandError("ERR slot migration not allowed on replica.")
    if unowned := slots & ~view.assigned_bits:
        raise CommandError(f"ERR slot has no owner: {next(slots_of(unowned))}")
    source, *others = [node for node in view.nodes.values() if node.slot_bits & slots]
    if others:
        raise CommandError("ERR slots belong to different source nodes")
    if source.is_myself:
        raise CommandError("ERR this node is already the owner of the slot range")
    if source.is_other_server:
        raise CommandError("ERR the source is not a Shoal node. Move these slots with shoal reshard.")
    imports = (job for job in migrations.running if not job.is_export and job.slots & slots)
    if any(job.outcome is None or job.awaits_retry for job in imports):
        raise CommandError("ERR overlapping import exists")
    check_can_migrate(view, slots)
    job = migrations.start_import(slots, source)
    job.may_retry = True
    return job.name.encode()


def _select_jobs(migrations: SlotMigrations, args: Sequence[bytes]) -> list[Job]:
    """Return the migrations that `ALL` or `ID name` selects, newest first."""
    length = {b"ALL": 1, b"ID": 2}.get(args[0].upper())
    if length != len(args):
        raise CommandError(_UNKNOWN_ARGUMENT if length is None else _WRONG_ARITY)
    return [job for job in reversed(migrations.jobs.values()) if length == 1 or job.name.encode() == args[1]]


# --- arguments -----------------------------------------------------------------------------------------


def _keyword(arg: bytes) -> bytes:
    """Return a keyword in upper case, without the trailing NUL that valkey-cli 9.1 sends after SLOTSRANGE."""
    return arg.upper().removesuffix(b"\0")


def _take_option(
    args: tuple[bytes, ...], name: bytes, length: int
) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
    """Return the values of a leading option, or none if it is absent, and the remaining arguments."""
    if len(args) > length and args[0].upper() == name:
        return args[1 : length + 1], args[length + 1 :]
    return (), args


def _parse_rate(arg: bytes) -> int:
    rate = parse_integer(arg)
    if rate is None or rate < 1:
        raise CommandError("ERR RATE must be a positive number of bytes per second")
    return rate


def take_ranges(args: tuple[bytes, ...]) -> tuple[int, tuple[bytes, ...]]:
    """Parse a leading `SLOTSRANGE first last ...`. Returns the slot set and the remaining arguments."""
    if _keyword(args[0]) != b"SLOTSRANGE":
        raise CommandError(SYNTAX_ERROR)
    end = next((at for at in range(1, len(args), 2) if parse_integer(args[at]) is None), len(args))
    if end == 1:
        raise CommandError("ERR No slot ranges specified")
    if end % 2 == 0:
        raise CommandError("ERR No end slot for final slot range")
    return _parse_ranges(args[1:end]), args[end:]


def _parse_ranges(bounds: Sequence[bytes]) -> int:
    """Parse pairs of a first and a last slot into a slot set. Raises CommandError if they overlap."""
    slots = 0
    for first, last in zip(map(parse_slot, bounds[::2]), map(parse_slot, bounds[1::2]), strict=True):
        if first > last:
            raise CommandError(f"ERR start slot number {first} is greater than end slot number {last}")
        added = ranges_to_bits([(first, last)])
        if slots & added:
            raise CommandError(f"ERR Slot {next(slots_of(slots & added))} specified multiple times")
        slots |= added
    return slots


def find_target(view: ClusterView, node_id: bytes) -> Node:
    """Return the node with this ID. Raises CommandError unless it is a primary that can import from us."""
    node = view.nodes.get(node_id.decode("latin-1"))
    if node is None or node.handshake:
        raise CommandError(f"ERR Unknown node name: {node_id[:64].decode('utf-8', 'replace')}")
    if node.is_myself:
        raise CommandError("ERR Target node can not be this node.")
    if not node.is_primary or node.is_in_shard_of(view.myself):
        raise CommandError("ERR Target node is not the primary of another shard")
    if node.is_witness:
        raise CommandError("ERR Target node is a witness and holds no data")
    return node


def check_can_migrate(view: ClusterView, slots: int) -> None:
    """Raise CommandError unless this node is a working primary with data, and none of the slots is open."""
    if not view.acts_as_primary:
        raise CommandError("ERR Slot migration can only be used on primary nodes.")
    if view.myself.is_witness:
        raise CommandError("ERR This node is a witness and holds no data")
    if slots & (view.migrating_bits | view.importing_bits):
        raise CommandError("ERR all slot states must be STABLE to start a slot migration task.")


def check_can_export(session: ServerSession, slots: int) -> None:
    """Raise CommandError unless this node owns these slots, and may start to move them away now."""
    view = cluster_of(session).view
    check_can_migrate(view, slots)
    if slots & ~view.myself.slot_bits:
        raise CommandError("ERR Slots are not served by this node.")
    check_slots_may_move(session.server.context)
    migrations_of(session).check_not_exporting(slots)
