"""Addresses as users and servers write them: `host:port`, `[::1]:7000`, `host:port@bus_port`, URLs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import reduce
from ipaddress import IPv6Address, ip_address
from operator import or_

from shoal.cli.network.urls import MALFORMED, Parameters, parse_url

MAX_PORT = 65535
BUS_PORT_OFFSET = 10000
LOCAL_HOST = "127.0.0.1"
DEFAULT_PORT = 6379
HIDDEN_PASSWORD = "..."
"""Stands for the password in a printed URL."""
_BEFORE_URL = re.compile(r",\s*(?=[\w+]+://)")
"""Where a list can be split first. The password in a URL may contain commas."""
_NAME = re.compile(r"[^\s:/,@\\]+")


class SocketPath(str):
    """The path of a Unix socket. It has a type of its own, so that no host in a server's reply is one."""

    __slots__ = ()


@dataclass(frozen=True, slots=True, order=True)
class Address:
    """Where a server listens for clients."""

    host: str
    port: int

    @property
    def is_socket(self) -> bool:
        return isinstance(self.host, SocketPath) and not self.port

    @property
    def tcp_host(self) -> str:
        """The host on which the server has its other ports."""
        return LOCAL_HOST if self.is_socket else self.host

    def __str__(self) -> str:
        if self.is_socket:
            return str(self.host)
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Seeds:
    """Alternative entry points to one cluster, with the credentials from a URL."""

    addresses: tuple[Address, ...]
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    tls: bool = False
    database: int | None = None
    """None if no URL has a number, which is not the same as /0."""
    lone_word: str | None = field(default=None, repr=False)
    """A login without a colon, which is a password or a user."""
    parameters: Parameters = field(default_factory=Parameters)


def parse_address(text: str) -> Address:
    """Parse `HOST:PORT`, or a bare port on this machine. Raises ValueError with a usage hint."""
    host, colon, port = text.partition("@")[0].rpartition(":")
    if not colon and _is_port(port):
        return Address(LOCAL_HOST, int(port))
    host = host.removeprefix("[").removesuffix("]")
    if not is_host(host) or not _is_port(port):
        raise _not_an_address(text)
    return Address(host, int(port))


def _not_an_address(text: str) -> ValueError:
    if "@" in text or "=" in text:  # it may have a password
        return ValueError("that is not an address: write HOST:PORT, or redis://USER:PASSWORD@HOST:PORT")
    return ValueError(f"{text!r} is not an address: write HOST:PORT, such as 127.0.0.1:7000")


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


def is_loopback(host: str) -> bool:
    return is_ip(host) and ip_address(host).is_loopback


def is_wildcard(host: str) -> bool:
    return is_ip(host) and ip_address(host).is_unspecified


def parse_seeds(text: str) -> Seeds:
    """Parse comma-separated addresses and URLs. Raises ValueError with a usage hint."""
    parts = [part.strip() for part in _BEFORE_URL.split(text) if part.strip(",")] or [text]
    return join_seeds([_parse_url(part) if "://" in part else _parse_addresses(part) for part in parts])


def _parse_addresses(text: str) -> Seeds:
    try:
        return Seeds(tuple(parse_address(part.strip()) for part in re.findall("[^,]+", text) or [text]))
    except ValueError:
        if "@" in text or "=" in text:  # the wrong item may be a part of a password
            raise _not_an_address(text) from None
        raise


def join_seeds(found: Sequence[Seeds]) -> Seeds:
    """Merge parsed addresses and URLs. Raises ValueError if they name different databases."""
    login = next((each for each in found if each.password is not None), found[0])
    return Seeds(
        tuple(address for each in found for address in each.addresses),
        login.user,
        login.password,
        any(each.tls for each in found),
        _one_database(each.database for each in found if each.database is not None),
        next((each.lone_word for each in found if each.lone_word and login.password is None), None),
        reduce(or_, (each.parameters for each in found)),
    )


def _one_database(numbers: Iterable[int]) -> int | None:
    if len(named := sorted(set(numbers))) > 1:
        raise ValueError(f"the address names both database {named[0]} and database {named[1]}; give one")
    return named[0] if named else None


def _parse_url(text: str) -> Seeds:
    """Parse a URL, and the plain addresses that follow it in a list."""
    url = parse_url(text)
    name, percent, zone = url.host.partition("%")
    address = Address(f"{name.lower()}{percent}{zone}" or LOCAL_HOST, url.port or DEFAULT_PORT)
    if url.socket_path:
        address = Address(SocketPath(url.socket_path), 0)
    elif not is_host(address.host) or address.port > MAX_PORT:
        raise ValueError(MALFORMED)
    try:
        others = _parse_addresses(url.others.strip()).addresses if url.others else ()
    except ValueError:
        raise ValueError(MALFORMED) from None
    database = _one_database(url.databases)
    return Seeds((address, *others), url.user, url.password, url.tls, database, url.lone_word, url.parameters)


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) < 10 and 0 < int(text) <= MAX_PORT


def is_host(text: str) -> bool:
    """Whether the text is an IPv6 address, or could be an IPv4 address or a host name."""
    if ":" not in text:
        return _NAME.fullmatch(text) is not None
    try:
        IPv6Address(text)
    except ValueError:
        return False
    return True
