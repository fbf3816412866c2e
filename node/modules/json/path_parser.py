"""Parses paths. A legacy path, such as `a.b` or `.a[0]`, is first rewritten to begin with `$`.

An error names the farthest position at which something was expected, and all that was expected there.
"""

from __future__ import annotations

import re
from functools import partial

from shoal.node.modules.json import filters
from shoal.node.modules.json.filters import Term, Test
from shoal.node.modules.json.limits import MAX_FILTER_DEPTH, MAX_PATH_BYTES
from shoal.node.modules.json.paths import (
    Indexes,
    Names,
    Path,
    Selector,
    select_children,
    select_descendants,
    select_slice,
)
from shoal.node.modules.json.syntax_errors import NOT_UTF8, is_utf8
from shoal.node.modules.json.text import INT64, encode
from shoal.plugin import CommandError

MAX_CACHED_BYTES, MAX_CACHED_PATHS = 200, 1000

_NAME = re.compile(rb"[-\w`~+#%$^/:]+")
_PLAIN_STEP = re.compile(rb"\.(%b)|\[(0|[1-9]\d{0,17})\]" % _NAME.pattern)
_PLAIN_PATH = re.compile(rb"\$(?:%b)*" % _PLAIN_STEP.pattern)
_QUOTED = re.compile(rb""""(?:[^"\\]|\\["\\])*+"|'(?:[^'\\]|\\['\\])*+'""")
_ESCAPE = re.compile(rb"\\(.)")
_INTEGER = re.compile(rb"-?(?:[1-9]\d*|0)")
_POSITIVE = re.compile(rb"[1-9]\d*")
_DECIMAL = re.compile(rb"-?(?:[1-9]\d*|0)(?:\.\d+)?")
_CONSTANT = re.compile(rb"true|false|null")
_SIGN = re.compile(rb"[<>]=?|[=!]=|=~")

_END, _A_NAME, _NAMES, _STEP, _NUMBER = (
    "EOI",
    "<string>",
    "'<string>[,<string>,...]'",
    "pos_number",
    "'<number>'",
)
_SLICE, _TEST, _ALL, _DESCENT, _A_PATH = "['start:end:steps']", "single_filter", "'*'", "'..'", "root"
_TERMS = ("decimal", "from_current", "from_root", "boolean_true", "boolean_false", "null")
_SIGNS, _AND_OR = ("ge", "gt", "le", "lt", "eq", "ne", "re"), ("and", "or")
_LISTED = (
    _END, _A_NAME, _NAMES, _STEP, _NUMBER, _SLICE, *_TERMS[:3], *_SIGNS, *_TERMS[3:], _TEST, *_AND_OR, _ALL,
    _DESCENT, _A_PATH,
)  # fmt: skip
"""Redis's words for what it expects, in its order."""


class _Paths(dict[bytes, Path]):
    """The short paths that were used lately."""

    def __missing__(self, written: bytes) -> Path:
        path = _parse(written)
        if len(written) <= MAX_CACHED_BYTES:
            if len(self) >= MAX_CACHED_PATHS:
                self.clear()
            self[written] = path
        return path


path_of = _Paths().__getitem__
"""Returns a path. One with a syntax error raises that when it is used."""


def _parse(written: bytes) -> Path:
    if len(written) > MAX_PATH_BYTES:
        raise CommandError("ERR the path is longer than 64 KB")
    if not is_utf8(written):
        raise CommandError(NOT_UTF8)
    if written == b"$" or written.startswith((b"$.", b"$[")):
        text = written
    else:
        text = b"$" if written == b"." else (b"$" if written.startswith(b".") else b"$.") + written
    if _PLAIN_PATH.fullmatch(text):  # such a path often has an id, and so is new each time
        steps = _PLAIN_STEP.findall(text)
        return Path(
            written, text, [Names([b'"%b"' % name]) if name else Indexes([int(at)]) for name, at in steps]
        )
    parser = _Parser(text)
    try:
        return Path(written, text, parser.whole_path())
    except _MismatchError:
        return Path(written, text, [], parser.error())


class _MismatchError(Exception):
    pass


class _Parser:
    def __init__(self, text: bytes) -> None:
        self.text, self.at, self.depth = text, 1, 0
        self.farthest, self.expected = 0, set[str]()

    def error(self) -> bytes:
        before, after = self.text[: self.farthest], self.text[self.farthest :]
        place = before + b" ---->>>> " + after if after else before + b" <<<<----"
        expected = ", ".join(sorted(self.expected, key=_LISTED.index)).encode()
        form = b'Error occurred on position %d, "%b", expected one of the following: %b.'
        return form % (self.farthest, place, expected)

    # --- tokens ------------------------------------------------------------------------------------

    def position(self) -> int:
        """Skip spaces."""
        while self.text.startswith(b" ", self.at):
            self.at += 1
        return self.at

    def expect(self, at: int, *what: str) -> None:
        if at > self.farthest and what:
            self.farthest, self.expected = at, set()
        if at == self.farthest:
            self.expected.update(what)

    def take(self, token: bytes, *what: str) -> bool:
        if self.text.startswith(token, self.position()):
            self.at += len(token)
            return True
        self.expect(self.at, *what)
        return False

    def match(self, pattern: re.Pattern[bytes], *what: str) -> bytes | None:
        if found := pattern.match(self.text, self.position()):
            self.at = found.end()
            return found[0]
        self.expect(self.at, *what)
        return None

    def integer(self, pattern: re.Pattern[bytes] = _INTEGER, what: str = _NUMBER) -> int | None:
        digits = self.match(pattern, what)
        return None if digits is None else int(digits[:19])  # any longer index is as far outside

    def string(self) -> bytes | None:
        """Return a quoted string in its canonical form."""
        quoted = self.match(_QUOTED)
        return None if quoted is None else encode(_ESCAPE.sub(rb"\1", quoted[1:-1]).decode())

    # --- segments ----------------------------------------------------------------------------------

    def whole_path(self) -> list[Selector]:
        selectors = self.segments([])
        if self.position() < len(self.text):
            self.expect(self.at, _END)
            raise _MismatchError
        return selectors

    def segments(self, selectors: list[Selector]) -> list[Selector]:
        """Add as many as are valid. The caller then fails at what is left."""
        while True:
            start = self.position()
            try:
                selectors += self.segment(_DESCENT if selectors else _A_PATH)
            except _MismatchError:
                self.at = start
                return selectors

    def segment(self, what: str) -> list[Selector]:
        if self.take(b"..", what):
            selector = self.after_dot()
            names = selector.steps if isinstance(selector, Names) else []
            return [partial(select_descendants, names[0] if len(names) == 1 else b""), selector]
        if self.take(b"."):
            return [self.after_dot()]
        if not self.take(b"["):
            raise _MismatchError
        return [self.brackets()]

    def bare_segment(self, *what: str) -> Selector | None:
        if name := self.match(_NAME, *what[:1]):
            return Names([b'"%b"' % name])
        return select_children if self.take(b"*", *what[1:]) else None

    def after_dot(self) -> Selector:
        if selector := self.bare_segment(_A_NAME, _ALL):
            return selector
        if not self.take(b"["):
            raise _MismatchError
        return self.brackets()

    def brackets(self) -> Selector:
        """What follows `[`."""
        start, selector = self.position(), self.numbers()
        if selector is None:
            if (name := self.string()) is not None:
                selector = self.names(name)
            elif self.take(b"*"):
                self.expect(start, _NAMES)
                selector = select_children
            else:
                self.expect(start, _NAMES, _ALL)
                if not self.take(b"?"):
                    raise _MismatchError
                selector = partial(filters.select_passing, self.expression())
        if not self.take(b"]"):
            raise _MismatchError
        return selector

    def names(self, first: bytes) -> Selector:
        names = [first]
        while self.take(b","):
            if (name := self.string()) is None:
                raise _MismatchError
            names.append(name)
        return Names(names)

    def numbers(self) -> Selector | None:
        """A slice or indexes."""
        start, first = self.position(), self.integer()
        if self.take(b":"):
            stop = self.integer()
            step = self.integer(_POSITIVE, _STEP) if self.take(b":") else None
            return partial(select_slice, slice(first, stop, step))
        self.expect(start, _SLICE)
        if first is None:
            return None
        indexes = [first]
        while self.take(b","):
            if (index := self.integer()) is None:
                raise _MismatchError
            indexes.append(index)
        return Indexes(indexes)

    # --- filters -----------------------------------------------------------------------------------

    def expression(self) -> Test:
        self.depth += 1
        if self.depth > MAX_FILTER_DEPTH:
            raise CommandError(f"ERR the path has more than {MAX_FILTER_DEPTH} nested filters")
        alternatives = [[self.test()]]
        while True:
            if self.take(b"&&", "and"):
                alternatives[-1].append(self.test())
            elif self.take(b"||", "or"):
                alternatives.append([self.test()])
            else:
                self.depth -= 1
                return filters.any_of_all(alternatives)

    def test(self) -> Test:
        if self.take(b"("):
            inner = self.expression()
            if not self.take(b")"):
                raise _MismatchError
            return inner
        left = self.term(_TEST)
        sign = self.match(_SIGN, *_SIGNS)
        return filters.Comparison(left, sign, self.term(*_TERMS)) if sign else filters.exists(left)

    def term(self, *what: str) -> Term:
        start = self.position()
        if self.take(b"@") or self.take(b"$"):
            selectors = self.inner_path()
            return Term(self.text[start : self.at].rstrip(), selectors)
        if number := self.match(_DECIMAL):
            is_integer = b"." not in number and len(number) <= 20 and int(number) in INT64
            return Term(encode(int(number) if is_integer else float(number)))
        text = self.string() or self.match(_CONSTANT, *what)
        if text is None:
            raise _MismatchError
        return Term(text)

    def inner_path(self) -> list[Selector]:
        first = self.bare_segment()
        return self.segments([first] if first else [])
