"""Addresses as users and servers write them: `host:port`, `[::1]:7000`, `host:port@bus_port`, URLs."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from ipaddress import IPv6Address, ip_address
from urllib.parse import unquote, urlsplit

MAX_PORT = 65535
BUS_PORT_OFFSET = 10000
LOCAL_HOST = "127.0.0.1"
DEFAULT_PORT = 6379
_PLAIN_SCHEMES = ("redis", "valkey")
_TLS_SCHEMES = ("rediss", "valkeys")
_SEED = re.compile(r"\s*\w+://[^/]*@[^,]*|[^,]+")
"""An item of a list. The password in a URL may contain commas."""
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
    database: int = 0


def parse_address(text: str) -> Address:
    """Parse `HOST:PORT`, or a bare port on this machine. Raises ValueError with a usage hint."""
    host, colon, port = text.partition("@")[0].rpartition(":")
    if not colon and _is_port(port):
        return Address(LOCAL_HOST, int(port))
    host = host.removeprefix("[").removesuffix("]")
    if not is_host(host) or not _is_port(port):
        raise ValueError(f"{text!r} is not an address: write HOST:PORT, such as 127.0.0.1:7000")
    return Address(host, int(port))


def obvious_address(text: str) -> Address | None:
    """Parse `IP:PORT` or `localhost:PORT`. Anything else, such as `user:1000`, may be a key."""
    host, _, port = text.rpartition(":")
    host = LOCAL_HOST if host == "localhost" else host.removeprefix("[").removesuffix("]")
    return Address(host, int(port)) if is_ip(host) and _is_port(port) else None


def is_ip(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def parse_seeds(text: str) -> Seeds:
    """Parse comma-separated addresses and URLs. Raises ValueError with a usage hint."""
    parts = [part.strip() for part in _SEED.findall(text) or [text]]
    found = [_parse_url(part) if "://" in part else Seeds((parse_address(part),)) for part in parts]
    login = next((each for each in found if each.password is not None), found[0])
    addresses = tuple(each.addresses[0] for each in found)
    return replace(login, addresses=addresses, tls=any(each.tls for each in found))


def _parse_url(text: str) -> Seeds:
    """`redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`."""
    try:
        parts = urlsplit(text)
        port = parts.port or DEFAULT_PORT
    except ValueError:
        raise ValueError(f"{text!r} is not a URL of a server: write redis://HOST:PORT") from None
    if parts.scheme not in _PLAIN_SCHEMES + _TLS_SCHEMES or not is_host(parts.hostname or ""):
        raise ValueError(f"{text!r} is not a URL of a server: write redis://HOST:PORT")
    user, password = (unquote(part) if part else None for part in (parts.username, parts.password))
    database = int(found[1]) if (found := re.fullmatch(r"/(\d{1,9})/?", parts.path)) else 0
    return Seeds(
        (Address(parts.hostname or "", port),), user, password, parts.scheme in _TLS_SCHEMES, database
    )


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) < 10 and 0 < int(text) <= MAX_PORT


def is_host(text: str) -> bool:
    """An IPv6 address, or anything that can be an IPv4 address or a name."""
    if ":" not in text:
        return _NAME.fullmatch(text) is not None
    try:
        IPv6Address(text)
    except ValueError:
        return False
    return True
