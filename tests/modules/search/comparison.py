"""Compares the replies of search commands with those of Redis Stack."""

from __future__ import annotations

import shlex

from tests.modules.harness import Pair
from tests.modules.search.support import blob

VECTOR = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC"


def plain(reply):
    """Drop what clients do not tell apart: simple and bulk strings, and the form of a number."""
    kind, content = reply
    if isinstance(content, list):
        return [plain(each) for each in content]
    if kind == b"-" or content is None:
        return reply if content else None
    try:
        return f"{float(content):.5g}"
    except ValueError:
        return content


def same_values(command, ours, theirs):
    ours, theirs = plain(ours), plain(theirs)
    if command[0] == b"FT.INFO" and isinstance(ours, list):
        return ours[:10] == theirs[:10]  # up to num_docs
    return by_name(ours) == by_name(theirs)


def by_name(reply, is_nested=False):
    """The order of a document's fields means nothing."""
    if not isinstance(reply, list):
        return reply
    if is_nested and len(reply) % 2 == 0 and all(isinstance(name, bytes) for name in reply[::2]):
        return {name: by_name(value, True) for name, value in zip(reply[::2], reply[1::2], strict=True)}
    return [by_name(each, True) for each in reply]


def commands(text):
    lines = [shlex.split(line) for line in text.strip().splitlines()]
    return [
        [blob(*map(float, w[2:].split(","))) if w.startswith("v:") else w for w in line] for line in lines
    ]


def agrees(command, ours, theirs):
    if command[0] == b"FT.SYNDUMP" and ours[0] == theirs[0] != b"-":
        ours, theirs = (dict(zip(each[::2], each[1::2], strict=True)) for each in map(plain, (ours, theirs)))
        return ours == theirs
    return same_values(command, ours, theirs)


def check(oracle, protocol, batch):
    pair = Pair(oracle, agrees)
    pair.reset(protocol)
    found = pair.first_difference(batch)
    assert found is None, f"{batch[found[0]]}\n{found[1]}"
