"""Addresses as users and servers write them: `host:port`, `[::1]:7000`, `host:port@bus_port`, URLs."""

from __future__ import annotations

import re
from dataclasses import dataclass
from ipaddress import IPv6Address
from urllib.parse import unquote, urlsplit

MAX_PORT = 65535
BUS_PORT_OFFSET = 10000
_LOCAL_HOST = "127.0.0.1"
_DEFAULT_PORT = 6379
_PLAIN_SCHEMES = ("redis", "valkey")
_TLS_SCHEMES = ("rediss", "valkeys")
_NAME = re.compile(r"[^\s:/,@\\]+")


@dataclass(frozen=True, slots=True, order=True)
class Address:
    """Where a server listens for clients."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Seeds:
    """Alternative entry points to one cluster, with the credentials from a URL."""

    addresses: tuple[Address, ...]
    user: str | None = None
    password: str | None = None
    tls: bool = False


def parse_address(text: str) -> Address:
    """Parse `HOST:PORT`, or a bare port on this machine. Raises ValueError with a usage hint."""
    host, colon, port = text.partition("@")[0].rpartition(":")
    if not colon and _is_port(port):
        return Address(_LOCAL_HOST, int(port))
    host = host.removeprefix("[").removesuffix("]")
    if not _is_host(host) or not _is_port(port):
        raise ValueError(f"{text!r} is not an address: write HOST:PORT, such as 127.0.0.1:7000")
    return Address(host, int(port))


def parse_seeds(text: str) -> Seeds:
    """Parse a URL or comma-separated addresses. Raises ValueError with a usage hint."""
    if "://" in text:
        return _parse_url(text)
    return Seeds(tuple(parse_address(part.strip()) for part in text.split(",")))


def _parse_url(text: str) -> Seeds:
    """`redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`; a cluster has only one database."""
    try:
        parts = urlsplit(text)
        port = parts.port or _DEFAULT_PORT
    except ValueError:
        raise ValueError(f"{text!r} is not a URL of a server: write redis://HOST:PORT") from None
    if parts.scheme not in _PLAIN_SCHEMES + _TLS_SCHEMES or not _is_host(parts.hostname or ""):
        raise ValueError(f"{text!r} is not a URL of a server: write redis://HOST:PORT")
    user, password = (unquote(part) if part else None for part in (parts.username, parts.password))
    return Seeds((Address(parts.hostname or "", port),), user, password, parts.scheme in _TLS_SCHEMES)


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) < 10 and 0 < int(text) <= MAX_PORT


def _is_host(text: str) -> bool:
    """An IPv6 address, or anything that can be an IPv4 address or a name."""
    if ":" not in text:
        return _NAME.fullmatch(text) is not None
    try:
        IPv6Address(text)
    except ValueError:
        return False
    return True
