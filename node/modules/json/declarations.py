"""The JSON commands. Most accept and ignore further arguments, as in Redis."""

from __future__ import annotations

from shoal.plugin import (
    Arg,
    Flag,
    KeyUse,
    YesNo,
    all_keys,
    block,
    command,
    describe_plug_in,
    directive,
    key_arg,
    key_at,
    lazy,
    lazy_type,
    one_key,
    one_of,
    token,
)

PACKAGE = "shoal.node.modules.json"

describe_plug_in(PACKAGE, name="ReJSON", version=20803)
lazy_type("ReJSON-RL", f"{PACKAGE}.document")

DELETES_EMPTY = directive("json.delete-empty-documents", YesNo(False))

_READS, _WRITES, _GROWS = Flag.READONLY, Flag.WRITE, Flag.WRITE | Flag.DENYOOM
_READ, _UPDATE = KeyUse.RO | KeyUse.ACCESS, KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE
_KEYS = {
    "MGET": (key_at(1, _READ, last=-2),),
    "MSET": all_keys(_UPDATE, step=3),
    "DEBUG": (key_at(2, _READ, last=-1, step=2),),  # HELP has no key
}
_SINCE = {"CLEAR": "2.0.0", "TOGGLE": "2.0.0", "MERGE": "2.6.0", "MSET": "2.6.0"}
_READ_KEY, _UPDATED_KEY = one_key(_READ), one_key(_UPDATE)

KEY, PATH, VALUE = key_arg(), Arg("path"), Arg("value")
ANY_PATH, VALUES = Arg("path", optional=True), Arg("value", multiple=True)
NUMBER, START, STOP = Arg("value", "double"), Arg("start", "integer"), Arg("stop", "integer")


def _declare(name: str, file: str, arity: int, flags: Flag, summary: str, *arguments: Arg) -> None:
    handler = "json_del" if name == "FORGET" else f"json_{name.lower()}"
    command(
        f"JSON.{name}",
        arity=arity,
        flags=flags,
        keys=_KEYS.get(name, _READ_KEY if flags is _READS else _UPDATED_KEY),
        group="module",
        acl={"json"},
        since=_SINCE.get(name, "1.0.0"),
        complexity="O(N) for N bytes in the arguments and the values that the path visits.",
        summary=summary,
        arguments=arguments,
    )(lazy(f"{PACKAGE}.{file}", handler))


# fmt: off
_declare(
    "GET", "reading", -2, _READS, "Returns the values at paths as JSON.", KEY,
    *(Arg(name.lower(), token=name, optional=True) for name in ("INDENT", "NEWLINE", "SPACE", "FORMAT")),
    Arg("path", optional=True, multiple=True),
)
_declare("MGET", "reading", -3, _READS, "Returns JSON from several keys.", key_arg(multiple=True), PATH)
_declare("TYPE", "reading", -2, _READS, "Returns the types of JSON values.", KEY, ANY_PATH)
_declare("STRLEN", "reading", -2, _READS, "Returns the lengths of JSON strings in bytes.", KEY, ANY_PATH)
_declare("OBJLEN", "reading", -2, _READS, "Returns the numbers of members in objects.", KEY, ANY_PATH)
_declare("OBJKEYS", "reading", -2, _READS, "Returns the names of the members in objects.", KEY, ANY_PATH)
_declare("RESP", "reading", -2, _READS, "Returns JSON values as nested replies.", KEY, ANY_PATH)
_declare(
    "DEBUG", "reading", -2, _READS, "Returns the memory that JSON values take.",
    one_of("subcommand", block("memory", KEY, ANY_PATH, token="MEMORY"), token("HELP")),
)

_declare(
    "SET", "writing", -4, _GROWS, "Sets a JSON document, or the values at a path.", KEY, PATH, VALUE,
    one_of("condition", token("NX"), token("XX"), optional=True), Arg("type", token="FPHA", optional=True),
)
_declare(
    "MSET", "writing", -4, _GROWS, "Sets JSON values in several keys atomically.",
    block("triplet", KEY, PATH, VALUE, multiple=True),
)
_declare("MERGE", "writing", -4, _GROWS, "Applies a merge patch to JSON values.", KEY, PATH, VALUE)
_declare("DEL", "writing", -2, _WRITES, "Deletes a JSON document, or values in it.", KEY, ANY_PATH)
_declare("FORGET", "writing", -2, _WRITES, "Deletes JSON values, like JSON.DEL.", KEY, ANY_PATH)
_declare("CLEAR", "writing", -2, _WRITES, "Empties arrays and objects, and zeroes numbers.", KEY, ANY_PATH)

_declare("NUMINCRBY", "scalars", -4, _WRITES, "Adds to JSON numbers.", KEY, PATH, NUMBER)
_declare("NUMMULTBY", "scalars", -4, _WRITES, "Multiplies JSON numbers.", KEY, PATH, NUMBER)
_declare("NUMPOWBY", "scalars", -4, _WRITES, "Raises JSON numbers to a power.", KEY, PATH, NUMBER)
_declare("TOGGLE", "scalars", -3, _GROWS, "Negates JSON booleans.", KEY, PATH)
_declare("STRAPPEND", "scalars", -3, _GROWS, "Appends to JSON strings.", KEY, ANY_PATH, VALUE)

_declare("ARRLEN", "arrays", -2, _READS, "Returns the lengths of JSON arrays.", KEY, ANY_PATH)
_declare(
    "ARRINDEX", "arrays", -4, _READS, "Returns the first index of a value in JSON arrays.", KEY, PATH, VALUE,
    block("range", START, Arg("stop", "integer", optional=True), optional=True),
)
_declare("ARRAPPEND", "arrays", -4, _GROWS, "Appends values to JSON arrays.", KEY, PATH, VALUES)
_declare(
    "ARRINSERT", "arrays", -5, _GROWS, "Inserts values into JSON arrays.", KEY, PATH, Arg("index", "integer"),
    VALUES,
)
_declare(
    "ARRPOP", "arrays", -2, _WRITES, "Removes an element from JSON arrays and returns it.", KEY,
    block("path", PATH, Arg("index", "integer", optional=True), optional=True),
)
_declare("ARRTRIM", "arrays", -5, _WRITES, "Keeps only a range of JSON arrays.", KEY, PATH, START, STOP)
# fmt: on
