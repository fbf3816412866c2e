"""Read the URLs that redis-cli and redis-py accept. No I/O.

A password may be anywhere in a malformed URL, so no error quotes a part of one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote

_TCP_SCHEMES = ("redis", "valkey")
_TLS_SCHEMES = ("rediss", "valkeys")
_SOCKET_SCHEMES = ("unix", "redis+socket", "redis+unix", "valkey+unix")
_END = r"""
    (?: \? (?P<query> [^#]*? ))?
    (?: \# (?P<fragment> [^@]*? ))?
    (?P<others> (?: \s*,+\s* (?:[^\s,@]*:)? \d+ (?:@\d+)? )* ) [\s,]*
"""
"""`others` has the plain addresses that follow the URL in a list."""
_TCP = re.compile(
    r"(?P<host> \[[^\]@/]+\] | [^\s:/?#@,\[\]\\]* ) (?: : (?P<port> [0-9]{0,9} ))? (?P<path> /[^?#@,]* )?"
    + _END,
    re.VERBOSE,
)
_SOCKET = re.compile(r"(?P<host> [^:/?#@]* ) (?P<port>) (?P<path> /[^?#]+? )" + _END, re.VERBOSE)
MALFORMED = "the URL has no valid host and port; write redis://HOST:PORT or redis://USER:PASSWORD@HOST:PORT"
_MAX_SECONDS = 10**9


def _boolean(text: str) -> bool:
    return text.upper() not in ("0", "F", "FALSE", "N", "NO")


def _is_unverified(text: str) -> bool:
    """Read `ssl_cert_reqs`. For a client, "optional" means the same as "required"."""
    return {"none": True, "optional": False, "required": False}[text.lower().removeprefix("cert_")]


def _seconds(text: str) -> float:
    if not 0 < float(text) <= _MAX_SECONDS:
        raise ValueError(text)
    return float(text)


_TLS_PARAMETERS: dict[str, tuple[str, Callable[[str], object]]] = {
    "ssl_ca_certs": ("cacert", str),
    "ssl_ca_path": ("cacertdir", str),
    "ssl_ca_data": ("ca_data", str),
    "ssl_certfile": ("cert", str),
    "ssl_keyfile": ("key", str),
    "ssl_password": ("key_password", str),
    "ssl_cert_reqs": ("insecure", _is_unverified),
    "ssl_check_hostname": ("check_hostname", _boolean),
    "ssl_ciphers": ("tls_ciphers", str),
    "ssl_min_version": ("min_version", int),
}
"""redis-py's parameters, each with its field of `TlsOptions` and its parser."""
_TEXT_PARAMETERS = frozenset({"username", "password", "client_name", *_TLS_PARAMETERS})
"""Their values may contain an @."""


@dataclass(frozen=True, slots=True)
class Parameters:
    """The connection settings in a URL, other than its login and its database."""

    tls: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """Values for the fields of `TlsOptions`."""
    connect_timeout: float | None = None
    ignored: tuple[str, ...] = ()
    """What the tool cannot honor, as messages name it."""

    def __or__(self, other: Parameters) -> Parameters:
        timeout = other.connect_timeout or self.connect_timeout
        ignored = tuple(dict.fromkeys(self.ignored + other.ignored))
        return Parameters({**self.tls, **other.tls}, timeout, ignored)


class Url(NamedTuple):
    host: str
    """Empty for this machine."""
    port: int
    """0 for the default."""
    socket_path: str
    user: str | None
    password: str | None
    lone_word: str | None
    """A login without a colon. It is a password to redis-cli, and a user to redis-py."""
    tls: bool
    databases: list[int]
    parameters: Parameters
    others: str
    """The rest of a list that begins with this URL."""


def parse_url(text: str) -> Url:
    """Parse `SCHEME://[LOGIN@]HOST[:PORT][/DATABASE][?PARAMETERS]`. Raises ValueError with a usage hint."""
    scheme, _, rest = text.partition("://")
    scheme = scheme.lower()
    if scheme not in (*_TCP_SCHEMES, *_TLS_SCHEMES, *_SOCKET_SCHEMES):
        raise ValueError("the URL of a server must begin with redis://, rediss://, valkey:// or unix://")
    is_socket = scheme in _SOCKET_SCHEMES
    login, parts = _split_login(rest, _SOCKET if is_socket else _TCP)
    pairs = parse_qsl(parts["query"] or "", errors="surrogateescape")
    query = dict(pairs)
    path = _decode(parts["path"] or "")
    numbers = [value for name, value in pairs if name == "db"]
    if not is_socket and path.strip("/ "):
        numbers.append(path.strip("/ "))
    if not all(re.fullmatch(r"[0-9]{1,9}", number) for number in numbers):
        raise ValueError("the URL's database is not a number; write redis://HOST:PORT/1")
    user, colon, password = map(_decode, login.partition(":"))
    is_tls = scheme in _TLS_SCHEMES
    return Url(
        host=parts["host"].strip("[]"),
        port=int(parts["port"] or 0),
        socket_path=path if is_socket else "",
        user=(user if colon or "password" in query else None) or query.get("username"),
        password=password or query.get("password"),
        lone_word=None if colon or "password" in query else user or None,
        tls=is_tls,
        databases=list(map(int, numbers)),
        parameters=_read_parameters(query, parts["fragment"], is_tls=is_tls),
        others=parts["others"],
    )


def _split_login(text: str, location: re.Pattern[str]) -> tuple[str, re.Match[str]]:
    """Separate the login from the rest of a URL.

    A password may contain any character unescaped, and a parameter may contain an @ too. So the login is the
    shortest one, possibly none, that leaves a well-formed rest.
    """
    for start in (0, *(at.end() for at in re.finditer("@", text))):
        parts = location.fullmatch(text, start)
        if parts and not _hides_login(parts):
            return text[: max(start - 1, 0)], parts
    raise ValueError(MALFORMED)


def _hides_login(parts: re.Match[str]) -> bool:
    """Whether the query has an @ that is more likely to end a password than to be in a parameter."""
    for parameter in (parts["query"] or "").split("&"):
        name, _, value = parameter.partition("=")
        is_plausible = parts["host"] and parts["port"] and re.fullmatch(r"[a-z_]+", name)
        if "@" in name or ("@" in value and name not in _TEXT_PARAMETERS and not is_plausible):
            return True
    return False


def _read_parameters(query: Mapping[str, str], fragment: str | None, *, is_tls: bool) -> Parameters:
    tls = {}
    connect_timeout = None
    ignored = ["the part after #"] if fragment else []
    for name, text in query.items():
        try:
            if is_tls and name in _TLS_PARAMETERS:
                setting, parse = _TLS_PARAMETERS[name]
                tls[setting] = parse(text)
            elif name == "socket_connect_timeout":
                connect_timeout = _seconds(text)
            elif name not in ("db", "username", "password"):
                ignored.append(_describe(name, follows_password="password" in query))
        except (KeyError, ValueError):
            raise ValueError(f"the URL's {name} has an invalid value") from None
    return Parameters(tls, connect_timeout, tuple(dict.fromkeys(ignored)))


def _describe(name: str, *, follows_password: bool) -> str:
    """Name an ignored parameter, unless it may be the rest of a password with an unescaped &."""
    if name in _TLS_PARAMETERS:
        return f"{name} (it needs rediss://)"
    is_name = re.fullmatch(r"[a-z]+(_[a-z]+)+" if follows_password else r"[\w.-]+", name, re.ASCII)
    return name if is_name else "an unknown parameter"


def _decode(text: str) -> str:
    return unquote(text, errors="surrogateescape")
