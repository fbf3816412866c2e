"""Exceptions raised while reading stored data."""

from __future__ import annotations


class RdbError(Exception):
    """The input is not RDB data, is corrupt, or uses an unsupported feature."""


class NewerFormatError(RdbError):
    """The input may be intact, but only a newer Redis or Valkey can read it."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"{reason}. This format is that of a newer Redis or Valkey: "
            "load the data into that server, and copy it from there with shoal import"
        )
        self.reason = reason


class DuplicateElementError(RdbError):
    """A set, hash or sorted set contains a duplicate."""


class UnknownModuleError(RdbError):
    """A value has a module type that no plug-in has registered. Its id has been read, but not its items."""

    def __init__(self, name: str) -> None:
        super().__init__(f"it holds a module's value of the type {name}, which no loaded plug-in supports")
        self.name = name


class AofError(Exception):
    """An AOF is corrupt at `offset`, or contains an unknown command there."""

    def __init__(self, reason: str, offset: int) -> None:
        super().__init__(reason)
        self.offset = offset
        self.commands: list[tuple[list[bytes], int]] = []
        """The valid commands that the same `feed` call parsed before the error."""


class NeedMore(Exception):  # noqa: N818 - control flow, not an error
    """The current item is incomplete. The buffer must hold at least `size` bytes."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.size = size
