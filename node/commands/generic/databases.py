"""FLUSHDB, FLUSHALL and SWAPDB."""

from __future__ import annotations

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR, check_database, parse_int32
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, Merged, RunsOn, one_of, token
from shoal.node.resp.replies import OK, CommandError, Reply

DANGEROUS = frozenset({"keyspace", "dangerous"})
EVERY_SHARD = ("request_policy:all_shards", "response_policy:all_succeeded")
FLUSH_MODE = one_of("async", token("ASYNC", since="4.0.0"), token("SYNC", since="6.2.0"), optional=True)
FLUSH_HISTORY = (("4.0.0", "Accepts `ASYNC`."), ("6.2.0", "Accepts `SYNC`."))


@command(
    "FLUSHDB",
    arity=-1,
    flags=Flag.WRITE,
    group="server",
    since="1.0.0",
    complexity="O(N) for N keys in the database.",
    summary="Deletes every key of the database.",
    arguments=(FLUSH_MODE,),
    acl=DANGEROUS,
    tips=EVERY_SHARD,
    history=FLUSH_HISTORY,
    runs_on=RunsOn.ALL_SLOTS,
    merged=Merged.FIRST,
)
def flushdb(call: Call, *mode: bytes) -> Reply:
    require_flush_mode(mode)
    _count_flushed(call, mode, call.db.flush(lazily=_is_async(call, mode)))
    # The data that plug-ins keep for the whole dataset, such as search indexes, follows database 0.
    if call.db.index == 0:
        _tell_plug_ins(call)
    # It is propagated even if the database was empty, because a replica's may not be.
    call.propagate(b"FLUSHDB", *mode)
    return OK


@command(
    "FLUSHALL",
    arity=-1,
    flags=Flag.WRITE,
    group="server",
    since="1.0.0",
    complexity="O(N) for N keys in all databases.",
    summary="Deletes every key of every database.",
    arguments=(FLUSH_MODE,),
    acl=DANGEROUS,
    tips=EVERY_SHARD,
    history=FLUSH_HISTORY,
    runs_on=RunsOn.ALL_SLOTS,
    merged=Merged.FIRST,
)
def flushall(call: Call, *mode: bytes) -> Reply:
    """Flush all databases. It is propagated even if the dataset is empty, because a replica's may not be."""
    require_flush_mode(mode)
    _count_flushed(call, mode, call.keyspace.flush(lazily=_is_async(call, mode), cause="flushall"))
    _tell_plug_ins(call)
    call.propagate(b"FLUSHALL", *mode)
    return OK


def _tell_plug_ins(call: Call) -> None:
    """Tell the data of all plug-ins of a flush, and record a change if any of it has changed."""
    if sum(data.flushed() for data in call.keyspace.module_data.values()):
        call.module_data_changed()


def _is_async(call: Call, mode: tuple[bytes, ...]) -> bool:
    """Whether to free the keys in the background. Without a mode, `lazyfree-lazy-user-flush` decides."""
    return mode[0].upper() == b"ASYNC" if mode else call.keyspace.flushes_lazily


def _count_flushed(call: Call, mode: tuple[bytes, ...], keys: int) -> None:
    """Count flushed keys as freed lazily. Redis 8.0 and Valkey 8.1 do so with ASYNC and without a mode."""
    if not mode or _is_async(call, mode):
        call.keyspace.lazily_freed += keys


def require_flush_mode(mode: tuple[bytes, ...]) -> None:
    if len(mode) > 1 or (mode and mode[0].upper() not in (b"ASYNC", b"SYNC")):
        raise CommandError(SYNTAX_ERROR)


@command(
    "SWAPDB",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    group="server",
    since="4.0.0",
    complexity="O(N) for N clients that watch or wait for keys of the two databases.",
    summary="Exchanges the contents of two databases.",
    arguments=(Arg("index1", "integer"), Arg("index2", "integer")),
    acl=DANGEROUS,
    runs_on=RunsOn.ANY_SHARD,
)
def swapdb(call: Call, index1: bytes, index2: bytes) -> Reply:
    if not call.has_databases:  # false in a cluster, unless this client may use SELECT
        raise CommandError("ERR SWAPDB is not allowed in cluster mode")
    first = parse_int32(index1, "ERR invalid first DB index")
    second = parse_int32(index2, "ERR invalid second DB index")
    databases = len(call.keyspace.databases)
    for number in (first, second):
        check_database(number, databases)
    call.keyspace.swap(first, second)
    return OK
