"""Declares the array commands. Their code is imported on first use."""

from __future__ import annotations

from shoal.node.commands.lazy_functions import lazy
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key, one_of, token
from shoal.node.implementation import IS_COMPILED

_ELEMENTS = "native.array_elements" if IS_COMPILED else "array.elements"
_READ = Flag.READONLY
_ADD = Flag.WRITE | Flag.DENYOOM
_FAST = Flag.FAST
_INDEX = Arg("index", "integer")
_INDEXES = Arg("index", "integer", multiple=True)
_VALUE = Arg("value", "string")
_VALUES = Arg("value", "string", multiple=True)
_RANGE = Arg("start", "integer"), Arg("end", "integer")
_FOR_EACH = "O(log N) for each element."
_IN_RANGE = "O(log N + M) for M elements in the range."


def _declare(
    name: str,
    arity: int,
    flags: Flag,
    complexity: str,
    summary: str,
    *arguments: Arg,
    module: str = _ELEMENTS,
    change: KeyUse = KeyUse.UPDATE,
) -> None:
    """Declare a command on one array. Its handler has the same name in `module`, in lower case.

    `change` says in the key specification whether a write updates or deletes.
    """
    command(
        name,
        arity=arity,
        flags=flags,
        group="array",
        acl={"array"},  # not implied by the group, which would change the permissions of plug-ins in it
        since="8.8.0",
        complexity=complexity,
        summary=summary,
        keys=one_key(KeyUse.RW | change if Flag.WRITE in flags else KeyUse.RO | KeyUse.ACCESS),
        arguments=(key_arg(), *arguments),
    )(lazy(f"shoal.node.commands.{module}", name.lower()))


def _with_operand(name: str, operand: str) -> Arg:
    return block(name.lower(), token(name), Arg(operand, "string"))


_declare("ARCOUNT", 2, _READ | _FAST, "O(1)", "Returns how many elements an array has.")
_declare("ARLEN", 2, _READ | _FAST, "O(1)", "Returns an array's highest index plus one.")
_declare("ARGET", 3, _READ | _FAST, "O(log N)", "Returns the element at an index.", _INDEX)
_declare("ARMGET", -3, _READ | _FAST, _FOR_EACH, "Returns the elements at several indexes.", _INDEXES)
_declare(
    "ARGETRANGE",
    4,
    _READ,
    "O(log N + M) for M indexes.",
    "Returns a range of an array, with a null for each hole.",
    *_RANGE,
)
_declare(
    "ARSCAN",
    -4,
    _READ,
    _IN_RANGE,
    "Returns the elements of a range with their indexes.",
    *_RANGE,
    Arg("limit", "integer", token="LIMIT", optional=True),
)
_declare("ARSET", -4, _ADD | _FAST, _FOR_EACH, "Sets elements from an index on.", _INDEX, _VALUES)
_declare(
    "ARMSET",
    -4,
    _ADD | _FAST,
    _FOR_EACH,
    "Sets the elements at several indexes.",
    block("data", _INDEX, _VALUE, multiple=True),
)
_declare(
    "ARDEL", -3, Flag.WRITE | _FAST, _FOR_EACH, "Deletes elements by index.", _INDEXES, change=KeyUse.DELETE
)
_declare(
    "ARDELRANGE",
    -4,
    Flag.WRITE,
    _IN_RANGE,
    "Deletes the elements in ranges of indexes.",
    block("range", *_RANGE, multiple=True),
    change=KeyUse.DELETE,
)
_declare("ARNEXT", 2, _READ | _FAST, "O(1)", "Returns an array's cursor, where ARINSERT writes next.")
_declare("ARSEEK", 3, Flag.WRITE | _FAST, "O(1)", "Moves an array's cursor.", _INDEX)
_declare("ARINSERT", -3, _ADD | _FAST, _FOR_EACH, "Sets elements at the cursor, and advances it.", _VALUES)
_declare(
    "ARRING",
    -4,
    _ADD,
    "O(log N) for each element, and O(N) if the size changes.",
    "Adds elements to a ring buffer, in place of the oldest.",
    Arg("size", "integer"),
    _VALUES,
)
_declare(
    "ARLASTITEMS",
    -3,
    _READ,
    "O(log N + M) for M elements returned.",
    "Returns the elements just before the cursor.",
    Arg("count", "integer"),
    token("REV", optional=True),
)
_declare(
    "ARINFO",
    -2,
    _READ,
    "O(1), or O(N) with FULL.",
    "Returns an array's size, cursor and layout.",
    token("FULL", optional=True),
    module="array.summaries",
)
_declare(
    "AROP",
    -5,
    _READ,
    _IN_RANGE,
    "Reduces a range of an array to one value, such as its sum.",
    *_RANGE,
    one_of(
        "operation",
        *map(token, ("SUM", "MIN", "MAX", "AND", "OR", "XOR")),
        _with_operand("MATCH", "value"),
        token("USED"),
    ),
    module="array.summaries",
)
_declare(
    "ARGREP",
    -6,
    _READ,
    "O(M*P) for M bytes in the range and P predicates.",
    "Returns the indexes of the elements that match.",
    Arg("start", "string"),
    Arg("end", "string"),
    Arg(
        "predicate",
        "oneof",
        multiple=True,
        arguments=(
            _with_operand("EXACT", "string"),
            _with_operand("MATCH", "string"),
            _with_operand("GLOB", "pattern"),
            _with_operand("RE", "pattern"),
        ),
    ),
    Arg(
        "options",
        "oneof",
        optional=True,
        multiple=True,
        arguments=(
            token("AND"),
            token("OR"),
            Arg("limit", "integer", token="LIMIT"),
            token("WITHVALUES"),
            token("NOCASE"),
        ),
    ),
    module="array.grep",
)
