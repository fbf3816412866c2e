"""Validation of node addresses and names, which must fit in a packet and in a line of nodes.conf."""

from __future__ import annotations

import re

MAX_ADDRESS_LENGTH = 45
"""The size of the address field in a packet, and of the buffer into which Redis reads it from nodes.conf."""

_match_address = re.compile(r"[A-Za-z0-9.:%_-]*").fullmatch
_replace_unsafe = re.compile(r"[^A-Za-z0-9._/-]").sub
_replace_unsafe_in_zone = re.compile(r"[^!-~]|[,=]").sub
MAX_ZONE_LENGTH = 255


def is_address(text: str) -> bool:
    """Whether the text may be an IP address or a host name. An unknown address is empty."""
    return _match_address(text) is not None


def is_loopback(ip: str) -> bool:
    return ip.startswith("127.") or ip == "::1"


def bus_address(text: str) -> str:
    """Return the address if a packet can carry it, else an empty string. A truncated name is useless."""
    return text if len(text) <= MAX_ADDRESS_LENGTH and is_address(text) else ""


def safe_zone(zone: str) -> str:
    """Truncate a zone's name, and replace its unsafe characters with `_`.

    Valkey copies a peer's zone into its nodes.conf, which a space or a comma would break.
    """
    return _replace_unsafe_in_zone("_", zone[:MAX_ZONE_LENGTH])


def safe_human_name(name: str) -> str:
    """Replace spaces, quotes and other characters that would break a line of nodes.conf with `_`."""
    return _replace_unsafe("_", name)
