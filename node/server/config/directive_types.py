"""The types of directive: how each parses, validates and prints its value.

A directive is declared once, as an attribute of `Config`. `port = Integer(6379, 0, 65535)` defines the typed
attribute `config.port`, the `port` line of a configuration file, and `CONFIG GET port`. A declaration is a
descriptor without `__set__`, so the value in the instance's `__dict__` takes precedence, and reading a
directive costs no more than reading any attribute.

Error messages match Redis's, because tools depend on them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Generic, Literal, TypedDict, TypeVar, Unpack, overload

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.inline import quote

T = TypeVar("T")

INT_MAX = (1 << 31) - 1
UINT_MAX = (1 << 32) - 1
LONG_MAX = (1 << 63) - 1
ULONG_MAX = (1 << 64) - 1

WRONG_COUNT = "wrong number of arguments"
NO_EFFECT = "none: "


class DirectiveError(ValueError):
    """A directive's value is invalid or cannot be applied. The message gives the reason."""


class Traits(TypedDict, total=False):
    """The keyword arguments that every declaration accepts. Flags default to False, except `mutable`."""

    name: str
    """Defaults to the attribute's name with hyphens."""
    alias: str
    """A second name that is accepted and shown."""
    origin: Literal["redis 7.0", "newer", "newer name", "newer alias", "shoal"]
    """Which other servers know it. By default all do, back to Redis 7.0.

    "newer" came with a later Redis or with Valkey. With "newer name" or "newer alias", only that spelling
    did. No other server starts with a directive of "shoal".
    """
    mutable: bool
    """CONFIG SET may change it."""
    protected: bool
    """CONFIG SET may change it only if `enable-protected-configs` allows."""
    shareable: bool
    """CLUSTER CONFIG-SET may give all nodes one value. Never for an address, a path, a login or a role."""
    refused_while_loading: bool
    hidden: bool
    """CONFIG GET shows it by exact name only."""
    sensitive: bool
    """Redacted in the slow log and MONITOR."""
    volatile: bool
    """The directive's hooks run even for the same value, to reload a file or to reopen a closed port."""
    cluster_field: str
    """The field of `ClusterSettings` that receives the value, at startup and after CONFIG SET."""
    caveat: str
    """How the directive differs from Redis's, if it does.

    A text that starts with NO_EFFECT explains why it does nothing. It is logged if the directive is set.
    """


class Directive(Generic[T]):
    """The declaration of a directive. `is_variadic` is true if it takes several arguments."""

    is_variadic = False

    def __init__(self, default: T, **traits: Unpack[Traits]) -> None:
        self.default = default
        self.name = traits.get("name", "")
        self.alias = traits.get("alias")
        self.origin = traits.get("origin", "redis 7.0")
        self.mutable = traits.get("mutable", True)
        self.protected = traits.get("protected", False)
        self.shareable = traits.get("shareable", False)
        self.refused_while_loading = traits.get("refused_while_loading", False)
        self.hidden = traits.get("hidden", False)
        self.sensitive = traits.get("sensitive", False)
        self.volatile = traits.get("volatile", False)
        self.cluster_field = traits.get("cluster_field", "")
        self.caveat = traits.get("caveat", "")
        self.attribute = ""

    def __set_name__(self, owner: type, attribute: str) -> None:
        self.attribute = attribute
        self.name = self.name or attribute.replace("_", "-")

    @overload
    def __get__(self, config: None, owner: type) -> Directive[T]: ...
    @overload
    def __get__(self, config: object, owner: type) -> T: ...
    def __get__(self, config: object | None, owner: type) -> Directive[T] | T:
        return self if config is None else self.default

    @property
    def names(self) -> tuple[str, ...]:
        """The name and the alias, if any."""
        return (self.name,) if self.alias is None else (self.name, self.alias)

    @property
    def newer_names(self) -> tuple[str, ...]:
        """The spellings that some other server knows, but not Redis 7.0."""
        spellings = {"newer": self.names, "newer name": self.names[:1], "newer alias": self.names[1:]}
        return spellings.get(self.origin, ())

    def read(self, args: Sequence[str], current: T) -> T:
        """Parse the arguments into a value. Raises DirectiveError.

        `current` supplies the rest of a value that the arguments set only in part.
        """
        if len(args) != 1:
            raise DirectiveError(WRONG_COUNT)
        return self.parse(args[0])

    def parse(self, arg: str) -> T:
        """Parse a single argument."""
        raise NotImplementedError

    def joined(self, earlier: T, later: T) -> T:
        """Combine the values of two lines of a configuration. By default the later one wins."""
        return later

    def show(self, value: T) -> str:
        """Format a value for CONFIG GET."""
        return str(value)

    def file_lines(self, value: T) -> list[str]:
        """Format a value for a configuration file: the text after the name, for each line."""
        return [quoted(self.show(value))]


def quoted(text: str) -> str:
    """Quote an argument for a configuration file, if it needs quotes."""
    if text and all(char.isprintable() and char not in " \"'\\#" for char in text):
        return text
    return in_quotes(text)


def in_quotes(text: str) -> str:
    """Put text in double quotes and escape unprintable bytes."""
    return quote(text.encode("utf-8", "surrogateescape")).decode()


class YesNo(Directive[bool]):
    def parse(self, arg: str) -> bool:
        if arg.lower() not in ("yes", "no"):
            raise DirectiveError("argument must be 'yes' or 'no'")
        return arg.lower() == "yes"

    def show(self, value: bool) -> str:
        return "yes" if value else "no"


class Text(Directive[str]):
    """Any text that passes `check`. Undecodable bytes are preserved with surrogateescape."""

    def __init__(
        self, default: str = "", check: Callable[[str], None] | None = None, **traits: Unpack[Traits]
    ) -> None:
        super().__init__(default, **traits)
        self.check = check

    def parse(self, arg: str) -> str:
        if self.check is not None:
            self.check(arg)
        return arg


class Choice(Directive[str]):
    """One of a fixed set of keywords, case-insensitive."""

    def __init__(self, default: str, choices: tuple[str, ...], **traits: Unpack[Traits]) -> None:
        super().__init__(default, **traits)
        self.choices = choices

    def parse(self, arg: str) -> str:
        for choice in self.choices:
            if arg.lower() == choice.lower():
                return choice
        raise DirectiveError(f"argument(s) must be one of the following: {', '.join(self.choices)}")


class Integer(Directive[int]):
    """A decimal number in an inclusive range."""

    parse_error = "argument couldn't be parsed into an integer"

    def __init__(
        self, default: int, minimum: int = 0, maximum: int = INT_MAX, **traits: Unpack[Traits]
    ) -> None:
        super().__init__(default, **traits)
        self.minimum = minimum
        self.maximum = maximum

    def parse(self, arg: str) -> int:
        value = self.number(arg)
        if value is None:
            raise DirectiveError(self.parse_error)
        if not self.minimum <= value <= self.maximum:
            bounds = f"{self.show(self.minimum)} and {self.show(self.maximum)}"
            raise DirectiveError(f"argument must be between {bounds} inclusive")
        return value

    def number(self, arg: str) -> int | None:
        """Parse a number, or return None."""
        return parse_integer(arg.encode("utf-8", "surrogateescape"))


class PowerOfTwo(Integer):
    def parse(self, arg: str) -> int:
        value = super().parse(arg)
        if value.bit_count() != 1:
            raise DirectiveError(f"{self.name} must be a power of two")
        return value


class Octal(Integer):
    """A file mode."""

    parse_error = "argument couldn't be parsed as an octal number"

    def number(self, arg: str) -> int | None:
        digits = arg.removeprefix("-")
        if not digits or any(digit not in "01234567" for digit in digits):
            return None
        return int(arg, 8)

    def show(self, value: int) -> str:
        return f"{value:o}"


class Memory(Integer):
    """A size in bytes: `100`, `100b`, `64kb` = 64 * 1024, `64k` = 64 * 1000, likewise m, mb, g, gb."""

    parse_error = "argument must be a memory value"

    def number(self, arg: str) -> int | None:
        return memory_size(arg)

    def file_lines(self, value: int) -> list[str]:
        return [in_units(value)]


class PlainMemory(Memory):
    """A size that is written without a unit, because Redis and Valkey accept none for this directive."""

    def file_lines(self, value: int) -> list[str]:
        return [self.show(value)]


class SignedMemory(Memory):
    """A size in bytes, or a negative number with a meaning of its own."""

    def number(self, arg: str) -> int | None:
        return -size if arg[:1] == "-" and (size := memory_size(arg[1:])) else memory_size(arg)


class MemoryOrPercent(Memory):
    """A size in bytes, or a percentage of `maxmemory`. `5%` is stored as -5."""

    parse_error = "argument must be a memory or percent value"

    def parse(self, arg: str) -> int:
        if arg.endswith("%"):
            percent = parse_integer(arg[:-1].encode("utf-8", "surrogateescape"))
            if percent is not None and percent >= 0:
                if percent > 100:
                    raise DirectiveError("percentage argument must be less or equal to 100")
                return -percent
        return super().parse(arg)

    def show(self, value: int) -> str:
        return f"{-value}%" if value < 0 else str(value)

    def file_lines(self, value: int) -> list[str]:
        return [self.show(value) if value < 0 else in_units(value)]


def memory_size(arg: str) -> int | None:
    """Parse a size such as `64mb` into bytes, or return None. Missing digits mean 0, as in Redis."""
    digits = arg.rstrip("bBkKmMgG")
    factor = _UNITS.get(arg[len(digits) :].lower())
    if factor is None or not digits.isascii() or not (digits or "0").isdigit():
        return None
    return int(digits or "0") * factor


def in_units(size: int) -> str:
    """Format a size in the largest unit that divides it, such as `64mb`."""
    for unit in ("gb", "mb", "kb"):
        if size > 0 and size % _UNITS[unit] == 0:
            return f"{size // _UNITS[unit]}{unit}"
    return str(size)


_UNITS = {
    "": 1,
    "b": 1,
    "k": 1000,
    "kb": 1 << 10,
    "m": 1000**2,
    "mb": 1 << 20,
    "g": 1000**3,
    "gb": 1 << 30,
}


class Words(Directive[tuple[str, ...]]):
    """A list of strings. A single empty argument means an empty list."""

    is_variadic = True

    def read(self, args: Sequence[str], current: tuple[str, ...]) -> tuple[str, ...]:
        return () if list(args) == [""] else tuple(args)

    def show(self, value: tuple[str, ...]) -> str:
        return " ".join(value)

    def file_lines(self, value: tuple[str, ...]) -> list[str]:
        return [" ".join(map(quoted, value)) or '""']


class ChoiceSet(Directive[tuple[str, ...]]):
    """A subset of some keywords, stored in declaration order. The first keyword means the empty set."""

    is_variadic = True

    def __init__(self, default: tuple[str, ...], choices: tuple[str, ...], **traits: Unpack[Traits]) -> None:
        super().__init__(default, **traits)
        self.choices = choices

    def read(self, args: Sequence[str], current: tuple[str, ...]) -> tuple[str, ...]:
        chosen = {arg.lower() for arg in args}
        if not chosen or not chosen <= set(self.choices):
            raise DirectiveError(f"argument(s) must be one of the following: {', '.join(self.choices)}")
        return tuple(choice for choice in self.choices[1:] if choice in chosen)

    def show(self, value: tuple[str, ...]) -> str:
        return " ".join(value) or self.choices[0]

    def file_lines(self, value: tuple[str, ...]) -> list[str]:
        return [self.show(value)]
