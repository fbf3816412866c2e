"""Download a server's snapshot to a file, using the replication protocol.

The server answers SYNC with empty lines while it prepares. It then sends `$LENGTH` and that many bytes. If it
does not know the length, it sends `$EOF:MARK` and ends the data with that mark of 40 random characters. The
replication stream that follows is ignored.

Source: Redis documentation, "How Redis replication works"; the replies of Redis 7.0 to SYNC.
"""

from __future__ import annotations

import os
import re
from collections.abc import AsyncGenerator
from pathlib import Path

import trio

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected

_MARK_LENGTH = 40
_HEADER_MAX = 1024
_RECEIVE_BYTES = 1 << 18
_IDLE_SECONDS = 60.0
_MAGIC = (b"REDIS", b"VALKEY")


async def save_snapshot(address: Address, credentials: Credentials, path: Path) -> int:
    """Write a server's snapshot to `path` atomically. Returns its size in bytes."""
    partial = path.with_name(path.name + ".partial")
    size = 0
    try:
        async with connected(address, credentials) as link, await trio.open_file(partial, "wb") as file:
            async for data in receive_snapshot(link):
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


async def _has_valkey_field_expiry(link: Client) -> bool:
    """Whether this is a Valkey with hash fields that expire.

    Unless its client names a version, Valkey sends an old format. More servers can load that, but it cannot
    hold such fields, and the transfer breaks off at the first one.
    """
    (info,) = await link.call_many([("INFO", "keyspace")])
    return isinstance(info, bytes) and re.search(rb"keys_with_volatile_items=[1-9]", info) is not None


async def receive_snapshot(link: Client) -> AsyncGenerator[bytes]:
    """Send SYNC and yield the snapshot in chunks. The connection takes no commands afterward."""
    # With these options, the server does not buffer a replication stream for us.
    await link.call_many([("REPLCONF", "capa", "eof"), ("REPLCONF", "rdb-only", "1")])
    if await _has_valkey_field_expiry(link):
        await link.call("REPLCONF", "version", "9.0.0")
    stream, address = link.raw_stream(), link.address
    await stream.send_all(b"SYNC\r\n")
    header, data = await _receive_header(stream, address)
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


async def _receive_header(stream: trio.abc.Stream, address: Address) -> tuple[bytes, bytes]:
    """Return the first non-empty line and the bytes already received after it."""
    data = b""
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
