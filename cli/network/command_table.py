"""A pipeline that repeats the same commands for many keys, and is encoded without a loop over them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

Template = Sequence[bytes | list[bytes]]
"""A command. An argument that is a list has one value for each row."""


class CommandTable:
    """Runs all templates for the first row, then all for the second, and so on."""

    def __init__(self, rows: int, *templates: Template) -> None:
        self._rows = rows
        self._templates = templates

    def __len__(self) -> int:
        return self._rows * len(self._templates)

    def __iter__(self) -> Iterator[list[bytes]]:
        for row in range(self._rows):
            for template in self._templates:
                yield [each if isinstance(each, bytes) else each[row] for each in template]

    def encode(self) -> bytes:
        """Return the commands in RESP."""
        columns: list[list[bytes]] = []
        constant = b""
        for template in self._templates:
            constant += b"*%d\r\n" % len(template)
            for argument in template:
                if isinstance(argument, bytes):
                    constant += b"$%d\r\n%b\r\n" % (len(argument), argument)
                else:
                    columns += [_headers(constant, argument), argument]
                    constant = b"\r\n"
        columns.append([constant] * self._rows)
        parts = [b""] * (self._rows * len(columns))
        for index, column in enumerate(columns):
            parts[index :: len(columns)] = column
        return b"".join(parts)


def _headers(prefix: bytes, values: list[bytes]) -> list[bytes]:
    """Return the length line of each value, after a common prefix."""
    lengths = list(map(len, values))
    headers = {length: b"%b$%d\r\n" % (prefix, length) for length in set(lengths)}
    return [headers[length] for length in lengths]
