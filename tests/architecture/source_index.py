"""The files of the repository and the names that its source defines."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from tests.architecture.cython_source import code_only, definitions

ROOT = Path(__file__).resolve().parents[2]
PRODUCT = ("cli", "cluster", "node")
DIRECTORIES = (*PRODUCT, "deploy", "docs", "tests")
IMPORT = re.compile(r"^ *(?:import (\w+)[\w.]*(?: as \w+)?$|from (\w+)[\w.]* import )", re.MULTILINE)


def files(pattern: str, directories: tuple[str, ...] = DIRECTORIES) -> list[Path]:
    found = (path for directory in directories for path in (ROOT / directory).rglob(pattern))
    return sorted(path for path in found if "node_modules" not in path.parts)


def cython_files(directories: tuple[str, ...] = PRODUCT) -> list[Path]:
    return [path for suffix in ("pyx", "pxd", "pxi") for path in files(f"*.{suffix}", directories)]


class SourceIndex:
    def __init__(self) -> None:
        self.names: set[str] = set()
        """Modules, classes, functions, parameters, variables and attributes."""
        self.literals: set[str] = set()
        """The first word of each string literal and of its lines: error codes, INFO fields and JSON keys."""
        self._members: dict[str, set[str]] = defaultdict(set)
        self._bases: dict[str, set[str]] = defaultdict(set)

    def add(self, path: Path) -> None:
        self.names.add(path.stem)
        if path.suffix == ".py":
            self._visit(tree := ast.parse(path.read_text()), path.stem)
            if "modules" in path.parts:  # they declare no arguments, and have their keywords only as bytes
                self.literals.update(_words_in_bytes(tree))
        else:
            self._add_cython(path.read_text(), path.stem)

    def has_member(self, owner: str, name: str) -> bool:
        """Whether a class or module of this name defines or inherits the member."""
        bases = self._bases[owner] - {owner}
        return name in self._members[owner] or any(self.has_member(base, name) for base in bases)

    def _add_cython(self, source: str, module: str) -> None:
        """Cython has many forms of declaration, so every word in a type counts as a member."""
        self.names.update(re.findall(r"\w+", code_only(source)))
        for name, is_function, text in definitions(source):
            self._members[module].add(name)
            if not is_function:
                self._members[name].update(re.findall(r"\w+", text))

    def _visit(self, parent: ast.AST, owner: str) -> None:
        for node in ast.iter_child_nodes(parent):
            match node:
                case ast.Expr(value=ast.Constant()):
                    continue  # a docstring does not prove that a name exists
                case ast.Constant(value=str(text)):
                    self.literals.update(re.findall(r"(?:^-?|\r\n)(\w+)", text))
                case ast.arg(arg=name):
                    self.names.add(name)
                case (
                    ast.ClassDef(name=name)
                    | ast.FunctionDef(name=name)
                    | ast.AsyncFunctionDef(name=name)
                    | ast.Name(id=name, ctx=ast.Store())
                    | ast.Attribute(attr=name, ctx=ast.Store())
                ):
                    self.names.add(name)
                    self._members[owner].add(name)
            if isinstance(node, ast.ClassDef):
                self._bases[node.name].update(map(ast.unparse, node.bases))
            self._visit(node, node.name if isinstance(node, ast.ClassDef) else owner)


@cache
def product_index() -> SourceIndex:
    index = SourceIndex()
    for path in (*files("*.py", (*PRODUCT, "src/shoal/support")), *cython_files()):
        index.add(path)
    return index


@cache
def _path_suffixes() -> set[str]:
    paths = [path.relative_to(ROOT).parts for path in (*ROOT.glob("*.*"), *files("*.*"))]
    return {"/".join(parts[start:]) for parts in paths for start in range(len(parts))}


def missing_files(source: str) -> Iterator[str]:
    """The file names in a source text that match no file. Leading directories may be omitted."""
    for name in re.findall(r"\w[\w/-]*\.(?:py|pyx|pxd|pxi|pyi|lua|md|toml)\b(?![.(]\w| c?import )", source):
        if name not in _path_suffixes():
            yield name


def _words_in_bytes(tree: ast.AST) -> list[str]:
    values = [node.value for node in ast.walk(tree) if isinstance(node, ast.Constant)]
    return re.findall(
        r"\w+", " ".join(value.decode("latin-1") for value in values if isinstance(value, bytes))
    )
