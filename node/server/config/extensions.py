"""What plug-ins declare for a server, besides commands and types: observers, directives, timers and INFO."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import Generic, NamedTuple, Protocol, TypeVar

from shoal.node.commands.call import Call
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import KeyIndex, KeyObserver
from shoal.node.resp.replies import Reply
from shoal.node.server.config.config import DIRECTIVES
from shoal.node.server.config.config_file import PLUG_IN_NAME
from shoal.node.server.config.directive_types import Directive
from shoal.node.server.config.loadmodule import REDIS_8_PREFIXES

T = TypeVar("T")
S = TypeVar("S", bound=type[KeyObserver] | type[KeyIndex])

SUBSCRIBERS: list[type[KeyObserver] | type[KeyIndex]] = []


def subscribe(cls: S) -> S:
    """Declare a `KeyObserver` or a `KeyIndex`. The node creates the instances, without arguments."""
    if not issubclass(cls, KeyObserver | KeyIndex):
        raise TypeError(f"{cls.__name__} is neither a KeyObserver nor a KeyIndex")
    SUBSCRIBERS.append(cls)
    return cls


def add_subscribers(keyspace: Keyspace) -> None:
    """Give a new keyspace the indexes and observers that plug-ins have declared."""
    for cls in SUBSCRIBERS:
        if issubclass(cls, KeyIndex):
            keyspace.add_index(cls)
        else:
            keyspace.observers.add(cls())


class Setting(Generic[T]):
    """A plug-in's directive. Call it to get the present value."""

    def __init__(self, declaration: Directive[T]) -> None:
        self.declaration = declaration

    def __call__(self, call: Call) -> T:
        value: T = call.directive_values.get(self.declaration.attribute, self.declaration.default)
        return value

    def set(self, call: Call, value: T) -> None:
        """Change it on this node, as CONFIG SET would. Raises CommandError for an invalid value."""
        call.change_directive(self.declaration.name, self.declaration.show(value))


def directive(name: str, declaration: Directive[T]) -> Setting[T]:
    """Declare a directive for the configuration file, the command line and CONFIG.

    As for a module of Redis, its name has a dot: `tags.max-length`.
    """
    if not name.startswith(REDIS_8_PREFIXES) and not re.fullmatch(PLUG_IN_NAME, name):
        raise ValueError(f"the name of a plug-in's directive is in lower case and has a dot: {name!r}")
    if name in DIRECTIVES:
        raise ValueError(f"the directive {name} is declared twice")
    declaration.name = declaration.attribute = name
    # `origin` says which other servers know the directive. Only those of Redis 8's modules have no dot.
    if "." in name:
        declaration.origin = "shoal"
    elif declaration.origin != "shoal":
        declaration.origin = "newer"
    DIRECTIVES[name] = declaration
    return Setting(declaration)


class Execute(Protocol):
    def __call__(self, *argv: bytes) -> Reply:
        """Run a command as a client with all permissions would. Raises CommandError for an error reply."""


TimerFunction = Callable[[Call, Execute], bool | None]


class Timer(NamedTuple):
    function: TimerFunction
    every_ms: int
    for_types: frozenset[str] = frozenset()


TIMERS: list[Timer] = []


def timer(*, every_ms: int, for_types: Collection[str] = ()) -> Callable[[TimerFunction], TimerFunction]:
    """Declare a function that runs between commands, on primaries and replicas.

    It reads through its `Call`, and writes only with `Execute`. It should do a millisecond of work at most,
    and return True to be called again as soon as the clients have had their turn.
    With `for_types`, it does not run until the node has data of one of these types. If the function is given
    by name, as `lazy(module, name)`, its module is imported only then.
    """
    if every_ms <= 0:
        raise ValueError("the period of a timer must be positive")
    if isinstance(for_types, str):
        raise TypeError("for_types takes a list of names")

    def register(function: TimerFunction) -> TimerFunction:
        TIMERS.append(Timer(function, every_ms, frozenset(for_types)))
        return function

    return register


InfoFunction = Callable[[Call], Mapping[str, Mapping[str, object]]]
INFO_FUNCTIONS: dict[str, InfoFunction] = {}


def info_sections(prefix: str) -> Callable[[InfoFunction], InfoFunction]:
    """Declare a function that returns sections for INFO, each with its fields. It must only read.

    All their names get the prefix and an underscore. It runs only if a client asks for them.
    """
    if not re.fullmatch("[a-z][a-z0-9_]*", prefix):
        raise ValueError(f"the prefix of INFO sections is one word in lower case: {prefix!r}")

    def register(function: InfoFunction) -> InfoFunction:
        if INFO_FUNCTIONS.setdefault(prefix, function) is not function:
            raise ValueError(f"the INFO sections of {prefix} are declared twice")
        return function

    return register
