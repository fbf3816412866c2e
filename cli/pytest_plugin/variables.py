"""The environment variables of `--shoal-env`: what each asks for, and whether it still has that value."""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import urlsplit

from shoal.cli.embedded.exports import FIELDS
from shoal.cli.network.addresses import LOCAL_HOST


class Variable(NamedTuple):
    name: str
    source: str
    """A fixture, or one of its endpoints."""
    field: str


def parse_variable(option: str, default_source: str) -> Variable:
    """Parse NAME, NAME=SOURCE, NAME=FIELD or NAME=SOURCE.FIELD."""
    name, _, value = option.partition("=")
    source, _, field = value.rpartition(".")
    if field not in FIELDS:
        return Variable(name, value or default_source, "url")
    return Variable(name, source or default_source, field)


def means_same_server(exported: str, current: str) -> bool:
    """Whether a variable still leads to its server. Another database or scheme in a URL is harmless."""
    if "://" in exported:
        return re.search(rf":{urlsplit(exported).port}\b", current) is not None
    return current == exported or current.replace("localhost", LOCAL_HOST) == exported
