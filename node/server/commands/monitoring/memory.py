"""MEMORY: reports on memory usage."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import zip_longest

from shoal.node.commands.help import help_command
from shoal.node.commands.registry import command, container
from shoal.node.commands.spec import Arg, Flag, KeyUse, Merged, RunsOn, key_arg, key_at
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import OK, CommandError, Reply, Verbatim
from shoal.node.server.commands.monitoring.job_accounts import ACCOUNTS, held_by_jobs
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from shoal.node.server.server import Server
from shoal.node.server.server_session import ServerSession

MUCH_OVERHEAD = 2
_REPORT_TIPS = ("nondeterministic_output", "request_policy:all_shards", "response_policy:special")
_UNMEASURED: dict[bytes, Reply] = {
    b"replica.fullsync.buffer": 0,
    b"replicas.repl.buffer": 0,
    b"clients.normal.shared": 0,
    b"clients.normal.unshared": 0,
    b"cluster.slot_import": 0,
    b"overhead.db.hashtable.lut": 0,
    b"overhead.db.hashtable.rehashing": 0,
    b"db.dict.rehashing.count": 0,
    b"allocator.allocated": 0,
    b"allocator.active": 0,
    b"allocator.resident": 0,
    b"allocator.muzzy": 0,
    b"allocator-fragmentation.ratio": 1.0,
    b"allocator-fragmentation.bytes": 0,
    b"allocator-rss.ratio": 1.0,
    b"allocator-rss.bytes": 0,
    b"rss-overhead.ratio": 1.0,
    b"rss-overhead.bytes": 0,
}
"""Fields of MEMORY STATS for which Shoal keeps no account, as in INFO. Typed clients fail without them."""
_DATABASE_OVERHEAD: Reply = {b"overhead.hashtable.main": 0, b"overhead.hashtable.expires": 0}
"""The key tables count as part of the dataset."""

container(
    "MEMORY",
    group="server",
    since="4.0.0",
    summary="Groups the subcommands that diagnose memory usage.",
)
help_command("MEMORY", since="4.0.0")


@command(
    "MEMORY|USAGE",
    arity=-3,
    flags=Flag.READONLY,
    group="server",
    since="4.0.0",
    complexity="O(1)",
    summary="Returns the estimated size of a key and its value in bytes.",
    keys=(key_at(2, KeyUse.RO),),
    arguments=(key_arg(), Arg("count", "integer", token="SAMPLES", optional=True)),
)
def memory_usage(session: ServerSession, key: bytes, *options: bytes) -> Reply:
    """Return the size of a key and its value. SAMPLES is ignored, because every value knows its size."""
    for name, number in zip_longest(options[::2], options[1::2]):
        if name.lower() != b"samples" or number is None or require_integer(number) < 0:
            raise CommandError("ERR syntax error")
    value = session.db.peek(key)
    if value is None:
        return None
    return session.db.store.memory_bytes(key)


@command(
    "MEMORY|STATS",
    arity=2,
    flags=Flag.NONE,
    group="server",
    since="4.0.0",
    complexity="O(1)",
    summary="Returns a breakdown of the memory in use.",
    tips=_REPORT_TIPS,
    runs_on=RunsOn.ALL_SHARDS,
    merged=Merged.SPECIAL,
)
def memory_stats(session: ServerSession) -> Reply:
    server = session.server
    memory = server.memory
    used = memory.used_bytes()
    keys = len(server.keyspace)
    dataset = server.keyspace.data_bytes
    peak = memory.peak_bytes
    overhead = used - dataset
    resident = server.host.resident_bytes()
    # The interpreter's own memory does not count as used, and is no fragmentation either.
    expected_resident = used + memory.startup_bytes
    return {
        b"peak.allocated": peak,
        b"total.allocated": used,
        b"startup.allocated": EMPTY_SERVER_BYTES,
        **{account.stats_field: size for account, size in zip(ACCOUNTS, held_by_jobs(server), strict=True)},
        b"clients.normal": memory.client_bytes(),
        b"clients.slaves": sum(replica.session.out_bytes for replica in server.replication.stream.attached),
        b"replication.backlog": memory.backlog_bytes,
        b"aof.buffer": server.aof.unwritten_bytes,
        b"lua.caches": sum(map(len, server.scripts.cache.by_body)),
        b"functions.caches": sum(map(len, server.keyspace.functions)),
        b"script.VMs": server.scripts.memory_bytes + server.scripts.functions.memory_bytes,
        **{b"db.%d" % db.index: _DATABASE_OVERHEAD for db in server.keyspace.databases if db.store},
        b"overhead.total": overhead,
        b"keys.count": keys,
        b"keys.bytes-per-key": dataset // keys if keys else 0,
        b"dataset.bytes": dataset,
        b"dataset.percentage": dataset * 100 / used if used else 0.0,
        b"peak.percentage": used * 100 / peak if peak else 0.0,
        b"fragmentation": resident / expected_resident if expected_resident else 1.0,
        b"fragmentation.bytes": resident - expected_resident,
        **_UNMEASURED,
    }


@command(
    "MEMORY|DOCTOR",
    arity=2,
    flags=Flag.NONE,
    group="server",
    since="4.0.0",
    complexity="O(1)",
    summary="Returns a plain-text diagnosis of memory usage.",
    tips=_REPORT_TIPS,
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.REPORTS,
)
def memory_doctor(session: ServerSession) -> Reply:
    findings = list(_findings(session.server)) or ["Nothing about this server's memory looks unusual."]
    return Verbatim("\n".join(findings).encode() + b"\n")


def _findings(server: Server) -> Iterator[str]:
    """Yield a line of MEMORY DOCTOR for each problem that it finds."""
    facts = server.host.facts()
    resident = server.host.resident_bytes()
    if server.gates.is_out_of_memory:
        yield "More memory is used than maxmemory allows: commands that need more are refused."
    if not server.config.maxmemory and resident * MUCH_OVERHEAD > facts.system_memory_bytes > 0:
        yield "Half of this machine's memory is used, and no maxmemory is set."
    if server.host.peak_resident_bytes() > MUCH_OVERHEAD * resident:
        yield "There was a time when much more memory was used than now."
    waiting = sum(client.out_bytes for client in server.sessions.values())
    if waiting * 10 > resident > 0:
        yield "Much memory holds answers that clients have not taken: CLIENT LIST shows which (omem)."


@command(
    "MEMORY|MALLOC-STATS",
    arity=2,
    flags=Flag.NONE,
    group="server",
    since="4.0.0",
    complexity="Grows with the size of the heap.",
    summary="Returns the memory that the allocators have given out.",
    tips=_REPORT_TIPS,
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.REPORTS,
)
def memory_malloc_stats(session: ServerSession) -> Reply:
    allocated = session.server.host.heap_bytes()
    if allocated is None:
        return Verbatim(b"The allocators of this system offer no statistics.\n")
    return Verbatim(b"Allocated: %d\n" % allocated)


@command(
    "MEMORY|PURGE",
    arity=2,
    flags=Flag.NONE,
    group="server",
    since="4.0.0",
    complexity="Grows with the size of the heap.",
    summary="Collects garbage and releases free memory to the system where possible.",
    tips=("request_policy:all_shards", "response_policy:all_succeeded"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.FIRST,
)
def memory_purge(session: ServerSession) -> Reply:
    session.server.host.release_memory()
    return OK
