"""Encodes a key as the commands that create it: at once, or in chunks of bounded size.

The commands are those of `codecs.py`. For the most common types, `native/command_chunks.pyx` writes
equivalent ones without making an object of each element.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from shoal.node.dataset.types.module_values import Command
from shoal.node.dataset.types.values import Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.aof_writer import commands_for, with_expiry
from shoal.node.persistence.codecs import codec_of
from shoal.node.resp.writer import encode_command, encode_commands

if IS_COMPILED:
    from shoal.node.persistence.native import command_chunks as compiled

CHUNK_BYTES = 15 * 1024
"""A chunk ends with the command that reaches this size."""


def encode_key(key: bytes, value: Value, expiry_ms: int | None) -> bytes:
    """Return the commands that create a key that does not exist."""
    if IS_COMPILED and (encoded := compiled.encode_key(key, value, expiry_ms)) is not None:
        return encoded
    return encode_commands(commands_for(key, value, expiry_ms))


def encode_key_in_chunks(key: bytes, value: Value, expiry_ms: int | None) -> Iterator[bytes] | None:
    """Like `encode_key`, for a value that stays unchanged meanwhile. None if its type has only RESTORE."""
    if IS_COMPILED and compiled.is_plain_container(value):  # of a common type, and with short elements
        expiry = with_expiry(iter(()), key, expiry_ms)
        return chain(compiled.container_chunks(key, value, CHUNK_BYTES), map(encode_command, expiry))
    codec = codec_of(value)
    commands = (codec.short_commands or codec.commands)(key, value)
    return None if commands is None else _chunks(with_expiry(commands, key, expiry_ms))


def _chunks(commands: Iterator[Command]) -> Iterator[bytes]:
    encode = compiled.encode_chunk if IS_COMPILED else _encode_chunk
    while chunk := encode(commands, CHUNK_BYTES):
        yield chunk


def _encode_chunk(commands: Iterator[Command], min_bytes: int) -> bytes:
    """Encode the next commands until they have `min_bytes`. The result is empty if none are left."""
    chunk = bytearray()
    for argv in commands:
        chunk += encode_command(argv)
        if len(chunk) >= min_bytes:
            break
    return bytes(chunk)
