"""Reads what the dashboard shows about one key. The key's idle time and access count stay as they are."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.console.output import escape, text_of
from shoal.cli.console.wording import count, size
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Client, Credentials
from shoal.cli.network.replies import Reply
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.databases import database_rows
from shoal.cli.observe.wording import duration
from shoal.cli.topology.discovery import Cluster, expect_text, open_cluster
from shoal.cluster.slots import key_slot

PREVIEW_BYTES = 200
_LENGTHS = {
    "string": ("STRLEN", "byte"),
    "list": ("LLEN", "element"),
    "hash": ("HLEN", "field"),
    "set": ("SCARD", "member"),
    "zset": ("ZCARD", "member"),
    "stream": ("XLEN", "entry"),
}
"""For each type, the command that returns its length, and what that counts."""


@dataclass(frozen=True, slots=True)
class KeyRow:
    """What one database has under the name. `preview` is the beginning of a string, if that may be shown."""

    database: int
    summary: str
    preview: str | None = None


async def look_up_key(
    poll: ClusterPoll, credentials: Credentials, key: bytes, *, with_preview: bool
) -> list[KeyRow]:
    """Describe the key in database 0, and in each whole database that has keys.

    A database that lacks it gets no row. One that cannot be read gets a row with the reason.
    """
    databases = [0, *(row.number for row in database_rows(poll) if row.keys != 0)]
    rows = []
    async with open_cluster(poll.topology.seed, credentials) as cluster:
        for database in databases:
            try:
                link = await _connection_for(cluster, database, key)
                row = await _read_key(link, database, key, with_preview=with_preview)
            except CliError as failure:
                row = KeyRow(database, escape(str(failure)))
            if row is not None:
                rows.append(row)
    return rows


async def _connection_for(cluster: Cluster, database: int, key: bytes) -> Client:
    await cluster.select(database)
    slot = key_slot(key)
    if not (owners := cluster.key_owners().get(slot)):
        raise CliError(f"no primary of slot {slot} answers")
    return cluster.key_connection(owners[0])


async def _read_key(link: Client, database: int, key: bytes, *, with_preview: bool) -> KeyRow | None:
    """Read a key, or return None if it does not exist.

    TYPE, PTTL and MEMORY USAGE never count as an access. The length and the value would, so they are read
    only if the node takes CLIENT NO-TOUCH. Only a string has a command that limits the bytes of its reply.
    """
    no_touch, reply, ttl_ms, memory = await link.call_many(
        [("CLIENT", "NO-TOUCH", "ON"), ("TYPE", key), ("PTTL", key), ("MEMORY", "USAGE", key)]
    )
    if isinstance(reply, ReplyError):
        raise reply
    kind = escape(expect_text(reply))
    if kind == "none":
        return None
    length: Reply = None
    value: Reply = None
    facts = [kind]
    if kind in _LENGTHS and not isinstance(no_touch, ReplyError):
        command, noun = _LENGTHS[kind]
        (length,) = await link.call_many([(command, key)])
        if isinstance(length, int):
            facts.append(count(length, noun))
        if kind == "string" and with_preview:
            (value,) = await link.call_many([("GETRANGE", key, 0, PREVIEW_BYTES - 1)])
    if isinstance(memory, int):
        facts.append(f"{size(memory)} in memory")
    if isinstance(ttl_ms, int):
        facts.append("no TTL" if ttl_ms < 0 else f"expires in {duration(ttl_ms / 1000)}")
    return KeyRow(database, ", ".join(facts), _preview(value, length))


def _preview(value: Reply, length: Reply) -> str | None:
    if not isinstance(value, bytes):
        return None
    is_cut = isinstance(length, int) and length > PREVIEW_BYTES
    return escape(text_of(value[:PREVIEW_BYTES])) + ("…" if is_cut else "")
