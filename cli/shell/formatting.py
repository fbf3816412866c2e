"""Replies as redis-cli prints them: bare for scripts, and with their types for people."""

from __future__ import annotations

from shoal.cli.console.output import escape
from shoal.cli.network.blocking import Frame
from shoal.node.resp.inline import quote

_LABELS = {"-": "(error) ", "!": "(error) ", ":": "(integer) ", ",": "(double) ", "(": "(big number) "}
_AGGREGATES = {"*": (")", "array"), ">": (")", "push"), "~": ("~", "set"), "%": ("#", "hash")}
"""For each kind, the mark after an index, and the name of an empty one."""


def format_raw(frame: Frame) -> bytes:
    if frame.kind in _AGGREGATES:
        items = [format_raw(item) for item in frame.items]
        if frame.kind == "%":
            items = [b"%b %b" % pair for pair in zip(items[::2], items[1::2], strict=True)]
        return b"\n".join(items)
    if frame.kind == "#":
        return _format_scalar(frame).encode()
    return frame.data + b"\n" if frame.is_error else frame.data


def format_lines(frame: Frame) -> list[str]:
    """Format for a terminal. Control characters are escaped."""
    if frame.kind == "=":
        return [escape(line) for line in frame.text.splitlines()] or [""]
    if frame.kind not in _AGGREGATES:
        return [_format_scalar(frame)]
    mark, name = _AGGREGATES[frame.kind]
    entries = [format_lines(item) for item in frame.items]
    if frame.kind == "%":
        entries = [_join_pair(key, value) for key, value in zip(entries[::2], entries[1::2], strict=True)]
    width = len(str(len(entries)))
    lines = []
    for number, (first, *rest) in enumerate(entries, 1):
        lines.append(f"{number:{width}}{mark} {first}")
        lines += (" " * (width + 2) + line for line in rest)
    return lines or [f"(empty {name})"]


def _join_pair(key: list[str], value: list[str]) -> list[str]:
    head = f"{' '.join(key)} => "
    return [head + value[0]] if len(value) == 1 else [head, *value]


def _format_scalar(frame: Frame) -> str:
    match frame.kind:
        case "_":
            return "(nil)"
        case "#":
            return "(true)" if frame.data == b"t" else "(false)"
        case "$":
            return quote(frame.data).decode()
    return _LABELS.get(frame.kind, "") + escape(frame.text)
