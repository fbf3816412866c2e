"""Addresses as users and servers write them: `host:port`, `[::1]:7000`, `host:port@bus_port`, URLs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv6Address, ip_address
from urllib.parse import parse_qsl, unquote, urlsplit

MAX_PORT = 65535
BUS_PORT_OFFSET = 10000
LOCAL_HOST = "127.0.0.1"
DEFAULT_PORT = 6379
HIDDEN_PASSWORD = "..."
"""Stands for the password in a printed URL."""
_PLAIN_SCHEMES = ("redis", "valkey")
_TLS_SCHEMES = ("rediss", "valkeys")
_TLS_FILES = {"ssl_ca_certs": "cacert", "ssl_certfile": "cert", "ssl_keyfile": "key"}
"""redis-py's parameters of a URL, each with the option of the same meaning."""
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
    database: int | None = None
    """None if no URL has a number, which is not the same as /0."""
    tls_files: Mapping[str, str] = field(default_factory=dict)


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


def is_loopback(host: str) -> bool:
    return is_ip(host) and ip_address(host).is_loopback


def parse_seeds(text: str) -> Seeds:
    """Parse comma-separated addresses and URLs. Raises ValueError with a usage hint."""
    parts = [part.strip() for part in _SEED.findall(text) or [text]]
    return join_seeds(
        [_parse_url(part) if "://" in part else Seeds((parse_address(part),)) for part in parts]
    )


def join_seeds(found: Sequence[Seeds]) -> Seeds:
    """Merge parsed addresses and URLs. Raises ValueError if they name different databases."""
    login = next((each for each in found if each.password is not None), found[0])
    return Seeds(
        tuple(address for each in found for address in each.addresses),
        login.user,
        login.password,
        any(each.tls for each in found),
        _one_database(each.database for each in found if each.database is not None),
        {option: path for each in found for option, path in each.tls_files.items()},
    )


def _one_database(numbers: Iterable[int]) -> int | None:
    if len(named := sorted(set(numbers))) > 1:
        raise ValueError(f"the address names both database {named[0]} and database {named[1]}; give one")
    return named[0] if named else None


def _parse_url(text: str) -> Seeds:
    """`redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`. As in redis-py, `?db=` also names the database."""
    try:
        parts = urlsplit(text)
        port = parts.port or DEFAULT_PORT
    except ValueError:
        raise ValueError(f"{text!r} is not a URL of a server: write redis://HOST:PORT") from None
    if parts.scheme not in _PLAIN_SCHEMES + _TLS_SCHEMES or not is_host(parts.hostname or ""):
        raise ValueError(f"{text!r} is not a URL of a server: write redis://HOST:PORT")
    user, password = (unquote(part) if part else None for part in (parts.username, parts.password))
    query = parse_qsl(parts.query)
    tls = parts.scheme in _TLS_SCHEMES
    numbers = [value for name, value in (("db", parts.path.strip("/")), *query) if name == "db" and value]
    for number in numbers:
        if not re.fullmatch(r"[0-9]{1,9}", number):
            raise ValueError(f"{number!r} is not the number of a database: write redis://HOST:PORT/1")
    files = {_TLS_FILES[name]: value for name, value in query if tls and name in _TLS_FILES}
    address = Address(parts.hostname or "", port)
    return Seeds((address,), user, password, tls, _one_database(map(int, numbers)), files)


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
