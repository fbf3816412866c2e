"""Download a server's snapshot to a file, using the replication protocol.

The server answers SYNC with empty lines while it prepares. It then sends `$LENGTH` and that many bytes. If it
does not know the length, it sends `$EOF:MARK` and ends the data with that mark of 40 random characters. The
replication stream that follows is ignored. PSYNC works the same, but first gets `+FULLRESYNC ID OFFSET`, at
the moment when the snapshot begins.

Source: Redis documentation, "How Redis replication works"; the replies of Redis 7.0 to SYNC.
"""

from __future__ import annotations

import os
import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import NamedTuple

import trio

from shoal.cli.atomic_files import PRIVATE_FILE
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected

_MARK_LENGTH = 40
_HEADER_MAX = 1024
_RECEIVE_BYTES = 1 << 18
_IDLE_SECONDS = 60.0
_MAGIC = (b"REDIS", b"VALKEY")


class Beginning(NamedTuple):
    """The point of the replication stream at which a snapshot was taken."""

    replication_id: str
    offset: int
    received: bytes
    """What has arrived of the snapshot."""


async def save_snapshot(address: Address, credentials: Credentials, path: Path) -> int:
    """Write a server's snapshot to `path` atomically. Returns its size in bytes."""
    async with connected(address, credentials) as link:
        return await write_snapshot(address, receive_snapshot(link), path)


async def write_snapshot(address: Address, chunks: AsyncGenerator[bytes], path: Path) -> int:
    """Write the chunks to `path` atomically, and return their total size."""
    partial = path.with_name(path.name + ".partial")
    size = 0
    try:
        partial.unlink(missing_ok=True)  # one that a killed run has left would keep its mode
        async with aclosing(chunks), await trio.open_file(partial, "xb", opener=_open_private) as file:
            async for data in chunks:
                if not size and not data.startswith(_MAGIC):
                    raise CliError(f"{address} sent something that is no snapshot: {data[:16]!r}")
                size += len(data)
                await file.write(data)
            await file.flush()
            await trio.to_thread.run_sync(os.fsync, file.fileno())
        partial.replace(path)
    except OSError as problem:
        raise CliError(f"cannot write {path} ({problem.strerror}); name another folder") from problem
    finally:
        partial.unlink(missing_ok=True)
    return size


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, PRIVATE_FILE)


async def _has_valkey_field_expiry(link: Client) -> bool:
    """Whether this is a Valkey with hash fields that expire.

    Unless its client names a version, Valkey sends an old format. More servers can load that, but it cannot
    hold such fields, and the transfer breaks off at the first one.
    """
    (info,) = await link.call_many([("INFO", "keyspace")])
    return isinstance(info, bytes) and re.search(rb"keys_with_volatile_items=[1-9]", info) is not None


async def negotiate(link: Client) -> bool:
    """Set the options of a download. Returns whether the server will skip `repl-diskless-sync-delay`."""
    # With the first two, the server does not buffer a replication stream for us. Only Shoal has the third.
    options = (("capa", "eof"), ("rdb-only", "1"), ("rdb-no-delay", "1"))
    *_, skips_delay = await link.call_many([("REPLCONF", *option) for option in options])
    if await _has_valkey_field_expiry(link):
        await link.call("REPLCONF", "version", "9.0.0")
    return skips_delay == b"OK"


async def request_snapshot(link: Client) -> None:
    """Send PSYNC, after `negotiate`. The connection takes no commands afterward."""
    await _send(link, b"PSYNC ? -1\r\n")


async def receive_beginning(link: Client) -> Beginning:
    """Wait until the requested snapshot has begun. Pass what was received to `receive_chunks`."""
    line, received = await _receive_header(link.raw_stream(), link.address, b"")
    if not (found := re.fullmatch(rb"\+FULLRESYNC (\w+) (\d{1,20})", line)):
        raise ReplyError(f"{link.address} answers PSYNC with something else: {line[:32]!r}")
    return Beginning(found[1].decode(), int(found[2]), received)


async def receive_snapshot(link: Client) -> AsyncGenerator[bytes]:
    """Send SYNC and yield the snapshot in chunks. The connection takes no commands afterward."""
    await negotiate(link)
    await _send(link, b"SYNC\r\n")
    async with aclosing(receive_chunks(link, b"")) as chunks:
        async for chunk in chunks:
            yield chunk


async def receive_chunks(link: Client, received: bytes) -> AsyncGenerator[bytes]:
    """Yield the snapshot's bytes, up to its announced length or its EOF mark."""
    stream = link.raw_stream()
    address = link.address
    header, data = await _receive_header(stream, address, received)
    if header.startswith(b"$EOF:") and len(header) == len(b"$EOF:") + _MARK_LENGTH:
        mark = header.removeprefix(b"$EOF:")
        while (end := data.find(mark)) < 0:
            keep = min(len(data), _MARK_LENGTH - 1)
            if len(data) > keep:
                yield data[: len(data) - keep]
                data = data[len(data) - keep :]
            data += await _receive(stream, address)
        if end:
            yield data[:end]
        return
    left = _parse_length(header, address)
    while True:
        if data:
            yield data[:left]
        left -= min(len(data), left)
        if not left:
            return
        data = await _receive(stream, address)


async def _receive_header(stream: trio.abc.Stream, address: Address, data: bytes) -> tuple[bytes, bytes]:
    """Return the first non-empty line and the bytes already received after it."""
    while True:
        line, newline, rest = data.lstrip(b"\r\n").partition(b"\n")
        if newline:
            break
        if len(line) > _HEADER_MAX:
            raise CliError(f"{address} does not answer SYNC as a Redis-compatible server does")
        data = line + await _receive(stream, address)
    line = line.rstrip(b"\r")
    if line.startswith(b"-"):
        raise ReplyError(f"{address} refused SYNC: {line[1:].decode('utf-8', 'backslashreplace')}")
    return line, rest


def _parse_length(header: bytes, address: Address) -> int:
    digits = header[1:]
    if not header.startswith(b"$") or not digits.isdigit() or len(digits) > 18:
        raise CliError(f"{address} does not answer SYNC as a Redis-compatible server does: {header[:32]!r}")
    return int(digits)


async def _send(link: Client, data: bytes) -> None:
    try:
        await link.raw_stream().send_all(data)
    except trio.BrokenResourceError as problem:
        raise ConnectionLostError(f"lost the connection to {link.address}: {problem}") from problem


async def _receive(stream: trio.abc.Stream, address: Address) -> bytes:
    try:
        with trio.fail_after(_IDLE_SECONDS):
            data = await stream.receive_some(_RECEIVE_BYTES)
    except trio.TooSlowError:
        raise ConnectionLostError(f"{address} was silent for {_IDLE_SECONDS:g} seconds") from None
    except trio.BrokenResourceError as problem:
        raise ConnectionLostError(f"lost the connection to {address}: {problem}") from problem
    if not data:
        raise ConnectionLostError(f"{address} closed the connection in the middle of its snapshot")
    return bytes(data)
