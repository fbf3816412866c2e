"""The commands of vector sets. Their code is imported on first use."""

from __future__ import annotations

from shoal.plugin import (
    Arg,
    Flag,
    KeyUse,
    block,
    command,
    describe_plug_in,
    key_arg,
    lazy,
    lazy_type,
    one_key,
    one_of,
    timer,
    token,
)

PACKAGE = "shoal.node.modules.vector_sets"

describe_plug_in(PACKAGE, name="vectorset", version=1)
lazy_type("vectorset", f"{PACKAGE}.vector_set")
# Once the node has a vector set, this adds the elements that an HNSW graph lacks, as after a load.
timer(every_ms=100, for_types=["vectorset"])(lazy(f"{PACKAGE}.vector_set", "extend_graphs"))


def _option(name: str, kind: str = "integer") -> Arg:
    return Arg(name.lower(), kind, token=name, optional=True)


def _flags(*names: str) -> list[Arg]:
    return [token(name, optional=True) for name in names]


def _declare(
    name: str, function: str, arity: int, flags: Flag, complexity: str, summary: str, *arguments: Arg
) -> None:
    """Declare a command with one key. `function` is its handler as `module.name`, imported on first use."""
    file, handler = function.split(".")
    use = KeyUse.RW | KeyUse.UPDATE if Flag.WRITE in flags else KeyUse.RO
    declare = command(
        name, arity=arity, flags=flags, keys=one_key(use | KeyUse.ACCESS), group="module",
        since="8.4.0" if name == "VRANGE" else "8.0.0", complexity=complexity, summary=summary,
        arguments=(key_arg(), *arguments),
    )  # fmt: skip
    declare(lazy(f"{PACKAGE}.{file}", handler))


_ELEMENT = Arg("element")
_VECTORS = (
    Arg("blob", token="FP32"),
    block("values", Arg("count", "integer"), Arg("value", "double", multiple=True), token="VALUES"),
)
_READ = Flag.READONLY
_LOOK_UP = Flag.READONLY | Flag.FAST
_LOG = "O(log(N)) for N elements."

# fmt: off
_declare(
    "VADD", "writing.add", -5, Flag.WRITE | Flag.DENYOOM, _LOG, "Adds an element, or replaces its vector.",
    _option("REDUCE"), one_of("vector", *_VECTORS), _ELEMENT, *_flags("CAS", "NOQUANT", "Q8", "BIN"),
    _option("EF"), _option("SETATTR", "string"), _option("M"),
)
_declare("VREM", "writing.remove", 3, Flag.WRITE, _LOG, "Removes an element.", _ELEMENT)
_declare(
    "VSETATTR", "writing.set_attributes", 4, Flag.WRITE | Flag.DENYOOM | Flag.FAST, "O(1)",
    "Sets or removes the JSON attributes of an element.", _ELEMENT, Arg("json"),
)
_declare(
    "VSIM", "similarity.similar", -4, _READ, _LOG, "Returns the elements that are most similar to a vector.",
    one_of("query", Arg("element", token="ELE"), *_VECTORS), *_flags("WITHSCORES", "WITHATTRIBS"),
    _option("COUNT"), _option("EPSILON", "double"), _option("EF"), _option("FILTER", "string"),
    _option("FILTER-EF"), *_flags("TRUTH", "NOTHREAD"),
)
_declare(
    "VLINKS", "similarity.links", -3, _LOOK_UP, _LOG, "Returns the neighbors of an element.",
    _ELEMENT, *_flags("WITHSCORES"),
)
_declare("VCARD", "reading.size", 2, _LOOK_UP, "O(1)", "Returns the number of elements.")
_declare("VDIM", "reading.dimensions", 2, _LOOK_UP, "O(1)", "Returns the dimension of the stored vectors.")
_declare("VINFO", "reading.info", 2, _LOOK_UP, "O(1)", "Returns the settings and the size of a vector set.")
_declare("VISMEMBER", "reading.is_member", 3, _READ, "O(1)", "Returns 1 if an element exists.", _ELEMENT)
_declare(
    "VEMB", "reading.embedding", -3, _LOOK_UP, "O(1)", "Returns the vector of an element.",
    _ELEMENT, *_flags("RAW"),
)
_declare(
    "VGETATTR", "reading.attributes", 3, _LOOK_UP, "O(1)", "Returns the JSON attributes of an element.",
    _ELEMENT,
)
_declare(
    "VRANDMEMBER", "reading.random_members", -2, _READ, "O(M) for M returned elements.",
    "Returns random elements.", Arg("count", "integer", optional=True),
)
_declare(
    "VRANGE", "reading.range_", -4, _READ, "O(log(N) + M) for N elements and M returned ones.",
    "Returns the elements in a lexicographical range.",
    Arg("start"), Arg("end"), Arg("count", "integer", optional=True),
)
# fmt: on
