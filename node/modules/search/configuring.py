"""FT.CONFIG: the directives of search, under the names that they have in Redis Stack."""

from __future__ import annotations

from typing import Any

from shoal.node.modules.search.declarations import MAX_EXPANSIONS, OPTIONS, UNLIMITED
from shoal.node.modules.search.words import MISSING, OUT_OF_BOUNDS, WRONG_TYPE, shown, to_count
from shoal.plugin import OK, Call, Choice, CommandError, Integer, Reply, Status

_FIXED: dict[bytes, bytes | None] = {
    b"EXTLOAD": None,
    b"NOGC": b"false",
    b"MAXDOCTABLESIZE": b"1000000",
    b"FRISOINI": None,
    b"GC_POLICY": b"fork",
    b"NO_MEM_POOLS": b"false",
    b"PARTIAL_INDEXED_DOCS": b"false",
    b"UPGRADE_INDEX": None,
    b"RAW_DOCID_ENCODING": b"false",
    b"MULTI_TEXT_SLOP": b"100",
    b"BG_INDEX_SLEEP_GAP": b"100",
}
"""Redis takes these only at startup. They have no effect here, and show its defaults."""
_BOUNDS_ERRORS = {
    b"DEFAULT_DIALECT": "Default dialect version cannot be higher than 4",
    b"MINSTEMLEN": "Minimum stem length cannot be lower than 2",
    b"_NUMERIC_RANGES_PARENTS": "Max depth for range cannot be higher than max depth for balance",
}


def ft_config(call: Call, action: bytes, name: bytes, *values: bytes) -> Reply:
    """Run FT.CONFIG GET, SET or HELP. For GET and HELP, the name `*` stands for all options."""
    action = action.upper()
    name = name.upper()
    if action == b"SET":
        return _set(call, name, values)
    if action not in (b"GET", b"HELP"):
        return Status(b"No such configuration action")
    # One name if it is known, and otherwise none.
    names = [*OPTIONS, *_FIXED] if name == b"*" else [name] * (name in OPTIONS or name in _FIXED)
    found = {each: _value(call, each) for each in names}
    if action == b"GET":
        return found if call.protocol == 3 else list(map(list, found.items()))
    if call.protocol == 3:
        return {each: {b"Description": _about(each), b"Value": value} for each, value in found.items()}
    return [[each, b"Description", _about(each), b"Value", value] for each, value in found.items()]


def _value(call: Call, name: bytes) -> Reply:
    """Return an option's value as Redis Stack prints it."""
    if name in _FIXED:
        return _FIXED[name]
    value = OPTIONS[name](call)
    return b"unlimited" if value == UNLIMITED else str(value).lower().encode()


def _about(name: bytes) -> bytes:
    """Return an option's description for FT.CONFIG HELP."""
    if name in _FIXED or OPTIONS[name].declaration.caveat:
        return b"Has no effect"
    return b"The directive %b" % OPTIONS[name].declaration.name.encode()


def _set(call: Call, name: bytes, values: tuple[bytes, ...]) -> Reply:
    """Set the directive behind an option. As in Redis, further values only change the reply."""
    if name not in OPTIONS:
        raise CommandError("Not modifiable at runtime" if name in _FIXED else "Invalid option")
    if name == b"FORK_GC_CLEAN_NUMERIC_EMPTY_NODES":  # this spelling takes no value
        values = b"true", *values
    if not values:
        raise CommandError(MISSING)
    OPTIONS[name].set(call, _parsed(name, values[0].lower()))
    return Status(b"EXCESSARGS") if values[1:] else OK


def _parsed(name: bytes, word: bytes) -> Any:
    """Convert a value for an option's directive: a choice, a boolean, or an integer within its bounds."""
    declaration = OPTIONS[name].declaration
    if isinstance(declaration, Choice):
        if shown(word) not in declaration.choices:
            raise CommandError(f"Invalid {name.decode()} value")
        return shown(word)
    if not isinstance(declaration, Integer):
        if word not in (b"true", b"false"):
            raise CommandError(WRONG_TYPE)
        return word == b"true"
    if word != b"unlimited" and to_count(word.removeprefix(b"-")) is None:
        raise CommandError(WRONG_TYPE)
    number = UNLIMITED if word == b"unlimited" else int(word)
    matches_nothing = number == 0 and OPTIONS[name] is MAX_EXPANSIONS
    if matches_nothing or not declaration.minimum <= number <= declaration.maximum:
        raise CommandError(_BOUNDS_ERRORS.get(name, OUT_OF_BOUNDS))
    return number
