"""Reads Cython files, which `ast` cannot parse, well enough for the architecture tests."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

_STRING_OR_COMMENT = re.compile(r'''"""[\s\S]*?"""|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|#.*''')
_IMPORT = re.compile(r"^ *(?:from +(\S+) +)?c?import +(\([^)]*\)|.*)", re.MULTILINE)
_DEFINITION = re.compile(
    r"""^(?P<indent>[ ]*)
    (?: (?:c\w*def[ ](?:packed[ ])?)? (?:class|struct|enum|union)[ ] (?P<type>\w+)
      | (?:def|cdef|cpdef)[ ] [^=\n]*? (?P<function>\w+)\( )
    (?=(?P<rest>.*(?:\n(?:[ ]*$|(?P=indent)[ )].*))*))""",
    re.MULTILINE | re.VERBOSE,
)


class Definition(NamedTuple):
    name: str
    is_function: bool
    text: str


def code_only(source: str) -> str:
    """Replace strings with `""` and remove comments. Lines keep their numbers and indentation."""

    def blank(match: re.Match[str]) -> str:
        return "" if match[0].startswith("#") else re.sub(r"\S.*", '""', match[0])

    return _STRING_OR_COMMENT.sub(blank, source)


def definitions(source: str) -> Iterator[Definition]:
    """The types and functions, including methods."""
    for match in _DEFINITION.finditer(code_only(source)):
        text = (match[0] + match["rest"]).rstrip()
        yield Definition(match["type"] or match["function"], bool(match["function"]), text)


def global_names(source: str) -> set[str]:
    """The types, functions, variables and members of enums that a file defines."""
    code = code_only(source)
    variables = re.findall(r"^(?:cdef \S+ )?(\w[\w, ]*) = ", code, re.MULTILINE)
    members = re.findall(r"^    ([A-Z_\d]+)(?: = | *$)", code, re.MULTILINE)
    outermost = (found.name for found in definitions(source) if not found.text.startswith(" "))
    return {*", ".join(variables + members).replace(",", " ").split(), *outermost}


def imports(source: str) -> Iterator[str]:
    """The full name of everything that is imported or cimported."""
    for module, names in _IMPORT.findall(code_only(source)):
        for name in re.findall(r"([\w.*]+)(?: as \w+)?", names):
            yield f"{module}.{name}" if module else name
