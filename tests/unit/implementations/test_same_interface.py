"""Each compiled class has the methods of its pure twin, with the same parameters.

mypy cannot check this, because the stubs of the compiled modules name the pure classes.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
from importlib import import_module
from pathlib import Path
from textwrap import dedent
from types import FunctionType

import pytest

import shoal.node
from shoal.node.implementation import IS_COMPILED
from tests.architecture.cython_source import definitions

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")

NODE = Path(shoal.node.__file__).parent
ONLY_COMPILED = {"pieces"}
"""See `ValueType.pieces`."""


def _twins() -> dict[str, tuple[str, str]]:
    """The compiled and the pure module of each class that a stub takes from pure code."""
    found = {}
    for stub in NODE.glob("**/native/*.pyi"):
        compiled = ".".join(["shoal.node", *stub.relative_to(NODE).with_suffix("").parts])
        source = stub.with_suffix(".pyx").read_text()
        for statement in ast.parse(stub.read_text()).body:
            for alias in statement.names if isinstance(statement, ast.ImportFrom) else ():
                if re.search(rf"^cdef class {alias.name}\b", source, re.MULTILINE):
                    found[alias.name] = compiled, statement.module
    return found


TWINS = _twins()


def _own_classes(kind: type) -> list[type]:
    return [base for base in reversed(kind.__mro__) if base.__module__.startswith("shoal.")]


def _is_public(name: str) -> bool:
    return not name.startswith("_") or (name.endswith("__") and name not in ("__cinit__", "__dealloc__"))


def _parameters(source: str) -> str:
    """The parameters of a definition in Python or Cython, without types. Only a literal default is kept."""
    header = re.search(r"def [^(]*(\(.*?\))(?: *->.*?| except.*?| noexcept)?:\n", source + "\n", re.DOTALL)[1]
    try:
        arguments = ast.parse(f"def f{header}: pass").body[0].args
    except SyntaxError:
        plain = re.sub(r"(?<=[(,])\s*(?:[\w.]+ )+(?=\w)", "", header.replace(" not None", ""))
        arguments = ast.parse(f"def f{plain}: pass").body[0].args
    for node in ast.walk(arguments):
        if isinstance(node, ast.arg):
            node.annotation = None
    for positional in arguments.posonlyargs:
        positional.arg = "_"
    arguments.args = [each for each in arguments.args if each.arg != "cls"]  # a compiled one is static
    for defaults in (arguments.defaults, arguments.kw_defaults):
        defaults[:] = [
            each if isinstance(each, ast.Constant | None) else ast.Constant(...) for each in defaults
        ]
    return ast.unparse(arguments)


def _pure_methods(kind: type) -> dict[str, str]:
    return {
        name: _parameters(dedent(inspect.getsource(function)))
        for base in _own_classes(kind)
        for name, member in vars(base).items()
        if isinstance(function := getattr(member, "fget", getattr(member, "__func__", member)), FunctionType)
        and _is_public(name)
    }


def _compiled_methods(kind: type) -> dict[str, str]:
    """Compiled methods have no signature at run time, so this reads the source."""
    found = {}
    for base in _own_classes(kind):
        path = Path(sys.modules[base.__module__].__file__)
        source = path.with_name(path.name.split(".")[0] + ".pyx").read_text()
        (body,) = [each.text for each in definitions(source) if each.name == base.__name__]
        for method in definitions(body):
            if re.match(r"    (cp)?def ", method.text) and _is_public(method.name):
                found.setdefault((base, method.name), _parameters(method.text))  # a setter comes second
    return {name: parameters for (_, name), parameters in found.items()}


def test_the_twins_are_found():
    assert TWINS.keys() >= {"KeyStore", "ListValue", "HashValue", "SetValue", "SortedSet", "Meter"}


@pytest.mark.parametrize("name", sorted(TWINS))
def test_a_compiled_class_has_the_methods_of_its_twin(name):
    compiled_class, pure_class = (getattr(import_module(module), name) for module in TWINS[name])
    compiled, pure = _compiled_methods(compiled_class), _pure_methods(pure_class)
    inherited = {each for each, _ in inspect.getmembers(pure_class, inspect.isroutine) if each[0] != "_"}
    assert {each for each in pure.keys() | inherited if not hasattr(compiled_class, each)} == set()
    assert {each for each in compiled if not hasattr(pure_class, each)} <= ONLY_COMPILED
    shared = pure.keys() & compiled.keys()
    assert shared
    assert {each: compiled[each] for each in shared} == {each: pure[each] for each in shared}
