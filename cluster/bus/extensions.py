"""Ping extensions: the optional, typed fields at the end of a PING, PONG or MEET.

Each is `u32 length` (including these eight bytes), `u16 type`, `u16 unused`, then its data, padded to eight
bytes. Unknown types are skipped, which lets different versions of Redis and Valkey share a cluster. Type 4 is
ambiguous: it is a cluster secret in Redis 8 and a client address in Valkey. It is skipped unless it holds an
IPv4 address, and must never be sent to Redis.

Source: Redis Cluster bus, ping extensions (Redis 7.0 and later).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from struct import Struct, pack, unpack_from

from shoal.cluster.bus.messages import Extensions, ForgottenNode, PongTimes
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress, is_ip_address
from shoal.cluster.state.names import safe_zone

HOSTNAME = 0
HUMAN_NAME = 1
FORGOTTEN_NODE = 2
SHARD_ID = 3
CLIENT_IPV4 = 4
CLIENT_IPV6 = 5
CLIENT_PORT = 6
CLIENT_TLS_PORT = 7
"""The addresses are from Valkey 8.0, and the ports from Valkey 9.0."""
AVAILABILITY_ZONE = 8
"""From Valkey 9.1."""
PONG_TIMES = 0x5301
"""Shoal's own. It differs in each packet, and comes first so that the others can be cached."""

CACHED_TEXTS = 4096
"""How many decoded ids and addresses are cached. The same few appear in every packet."""

CACHED_ENCODINGS = 4
"""A node sends nearly the same extensions in every packet."""

MAX_CACHED_BYTES = 512
MAX_NAME_BYTES = 255

_PREFIX = Struct(">IHH")
_FORGOTTEN = Struct(">40sQ")
_PADDING = 8

_is_node_id = re.compile(rb"[a-z0-9]{40}").fullmatch
_is_hostname = re.compile(rb"[A-Za-z0-9._-]{0,255}").fullmatch
_is_human_name = re.compile(rb"[^\x00-\x1f]*").fullmatch


class MalformedPacket(Exception):  # noqa: N818 (the usual name in network code)
    """The bytes are not a packet of the cluster bus. The packet is dropped; the link may stay."""


@lru_cache(maxsize=CACHED_TEXTS)
def node_id(raw: bytes) -> str:
    """Decode a node or shard id: 40 characters of a-z0-9."""
    if not _is_node_id(raw):
        raise MalformedPacket("an id is not 40 characters of a-z0-9")
    return raw.decode("ascii")


@lru_cache(maxsize=CACHED_ENCODINGS)
def encode_extensions(extensions: Extensions) -> tuple[int, bytes]:
    """Return the number of extensions and their bytes, in the order in which Redis sends them."""
    parts: list[bytes] = []
    if extensions.hostname:
        parts.append(_extension(HOSTNAME, extensions.hostname.encode("ascii") + b"\0"))
    if extensions.human_name:
        parts.append(_extension(HUMAN_NAME, extensions.human_name.encode() + b"\0"))
    parts += _encode_client_address(extensions.client_address)
    if extensions.zone:
        parts.append(_extension(AVAILABILITY_ZONE, extensions.zone.encode("ascii") + b"\0"))
    for forgotten in extensions.forgotten:
        body = _FORGOTTEN.pack(forgotten.node.encode("ascii"), forgotten.ttl_seconds)
        parts.append(_extension(FORGOTTEN_NODE, body))
    if extensions.shard_id:
        parts.append(_extension(SHARD_ID, extensions.shard_id.encode("ascii")))
    return len(parts), b"".join(parts)


def _encode_client_address(address: ClientAddress) -> Iterator[bytes]:
    if address.ipv4:
        yield _extension(CLIENT_IPV4, address.ipv4.encode("ascii") + b"\0")
    if address.ipv6:
        yield _extension(CLIENT_IPV6, address.ipv6.encode("ascii") + b"\0")
    if address.tcp_port:
        yield _extension(CLIENT_PORT, address.tcp_port.to_bytes(2, "big"))
    if address.tls_port:
        yield _extension(CLIENT_TLS_PORT, address.tls_port.to_bytes(2, "big"))


def encode_pong_times(vector: PongTimes) -> bytes:
    return _extension(PONG_TIMES, pack(f">Q{len(vector.times)}q", vector.roster, *vector.times))


def take_pong_times(tail: bytes) -> tuple[PongTimes | None, bytes]:
    """Decode the first extension if it has the PONG times. Also return the extensions that are left."""
    if len(tail) < _PREFIX.size or _PREFIX.unpack_from(tail)[1] != PONG_TIMES:
        return None, tail
    _kind, body = next(_split(tail, 1))
    if not body:
        raise MalformedPacket("the PONG times lack their roster")
    numbers = unpack_from(f">Q{len(body) // 8 - 1}q", body)
    return PongTimes(numbers[0], numbers[1:]), tail[_PREFIX.size + len(body) :]


def _extension(kind: int, body: bytes) -> bytes:
    padded = body + bytes(-len(body) % _PADDING)
    return _PREFIX.pack(_PREFIX.size + len(padded), kind, 0) + padded


def decode_extensions(tail: bytes, count: int) -> Extensions:
    """Decode `count` extensions, which must fill `tail` exactly.

    A node sends the same extensions in every packet, so short ones are cached.
    """
    return _decode_cached(tail, count) if len(tail) <= MAX_CACHED_BYTES else _decode(tail, count)


def _decode(tail: bytes, count: int) -> Extensions:
    hostname = None
    human_name = None
    shard_id = None
    zone = None
    forgotten: list[ForgottenNode] = []
    client_address = NO_CLIENT_ADDRESS
    for kind, body in _split(tail, count):
        if kind == HOSTNAME:
            hostname = _text(body, _is_hostname, "hostname")
        elif kind == HUMAN_NAME:
            human_name = _text(body, _is_human_name, "human-readable node name")
        elif kind == SHARD_ID:
            shard_id = node_id(body)
        elif kind == FORGOTTEN_NODE:
            forgotten.append(_forgotten_node(body))
        elif kind == AVAILABILITY_ZONE:  # Valkey sends any text
            zone = safe_zone(body.partition(b"\0")[0].decode("utf-8", "replace")) or None
        elif CLIENT_IPV4 <= kind <= CLIENT_TLS_PORT:
            client_address = _with_address_part(client_address, kind, body)
    return Extensions(hostname, human_name, shard_id, tuple(forgotten), zone, client_address)


def _with_address_part(address: ClientAddress, kind: int, body: bytes) -> ClientAddress:
    """Add one extension to a client address. Invalid content is no error, since Redis may use the type."""
    if kind == CLIENT_PORT:
        return address._replace(tcp_port=int.from_bytes(body[:2], "big"))
    if kind == CLIENT_TLS_PORT:
        return address._replace(tls_port=int.from_bytes(body[:2], "big"))
    text = body.partition(b"\0")[0].decode("latin-1")
    if kind == CLIENT_IPV4 and is_ip_address(text, version=4):
        return address._replace(ipv4=text)
    if kind == CLIENT_IPV6 and is_ip_address(text, version=6):
        return address._replace(ipv6=text)
    return address


_decode_cached = lru_cache(maxsize=CACHED_TEXTS)(_decode)


def _split(tail: bytes, count: int) -> Iterator[tuple[int, bytes]]:
    offset = 0
    end = len(tail)
    for _ in range(count):
        if end - offset < _PREFIX.size:
            raise MalformedPacket("a ping extension is cut off")
        length, kind, _unused = _PREFIX.unpack_from(tail, offset)
        if length < _PREFIX.size or length % _PADDING or length > end - offset:
            raise MalformedPacket(f"a ping extension has the impossible length {length}")
        yield kind, tail[offset + _PREFIX.size : offset + length]
        offset += length
    if offset != end:
        raise MalformedPacket("bytes are left over after the last ping extension")


def _forgotten_node(body: bytes) -> ForgottenNode:
    if len(body) != _FORGOTTEN.size:
        raise MalformedPacket("a forgotten-node extension has the wrong length")
    node, ttl_seconds = _FORGOTTEN.unpack(body)
    return ForgottenNode(node_id(node), ttl_seconds)


def _text(body: bytes, is_valid: Callable[[bytes], object], what: str) -> str | None:
    """Decode a NUL-terminated name, or None if empty. Redis allows human names of any length."""
    text, terminator, _padding = body.partition(b"\0")
    if not terminator or not is_valid(text):
        raise MalformedPacket(f"the {what} is not valid")
    return text[:MAX_NAME_BYTES].decode("utf-8", "replace") or None
