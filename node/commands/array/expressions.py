"""Runs POSIX extended regular expressions on bytes. RE2 does the matching, in linear time."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache

from shoal.node.resp.replies import CommandError

TOO_COMPLEX = "ERR invalid regular expression: Out of memory"
_MAX_REPEATS = 255
_TOKEN = re.compile(
    rb"(?P<set>\[\^?+\]?+(?:\[:\w*:\]|[^]])*+\]?)"
    rb"|(?P<repeat>(?:[*+?]|\{[^}]*\}?)\??)"
    rb"|\\Q.*?(?:\\E|\Z)|\\x(?:[\da-fA-F]{2}|\{[\da-fA-F]+\})|\\.?|\(\?[iU-]*[:)]|.",
    re.DOTALL,
)
_SET = re.compile(rb"(\[\^?+)(\]?+(?:\[:\w*:\]|[^]])*+)\]")
_MEMBER = re.compile(rb"\[:(\w*):\]|(\[[.=])|(.)(?:-(.))?", re.DOTALL)
_BOUNDS = re.compile(rb"\{(\d*)(,?)(\d*)\}\??")
_CLASSES = b"alnum alpha blank cntrl digit graph lower print punct space upper xdigit".split()
_ESCAPES = {
    **{b"\\%c" % letter: b"\\%c" % letter for letter in b"abBdDfnrtwW"},
    rb"\e": rb"\x1b", rb"\s": b"[[:space:]]", rb"\S": b"[^[:space:]]", rb"\<": rb"\b", rb"\>": rb"\b",
}  # fmt: skip


@lru_cache(maxsize=16)
def compile_expression(pattern: bytes, ignores_case: bool) -> tuple[Callable[[bytes], object], int]:
    """Return a test for a match anywhere in a text, and the number of states of its automaton."""
    if not pattern:
        raise CommandError("ERR regular expression is empty")
    try:
        import re2
    except ImportError:
        raise CommandError("ERR RE needs the Python package google-re2 on the server") from None
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    options.case_sensitive = not ignores_case
    options.dot_nl = True
    options.never_capture = True
    options.log_errors = False
    options.max_mem = 1 << 20  # a larger automaton fails to compile, which gives TOO_COMPLEX
    translated = _translate(pattern)
    try:
        states = re2.compile(translated, options).programsize
        matcher = re2.Set.SearchSet(options)  # several times faster than `search`, which builds a match
        matcher.Add(translated)
        matcher.Compile()
    except re2.error:
        raise CommandError(TOO_COMPLEX) from None
    return matcher.Match, states


def _invalid(reason: str) -> CommandError:
    return CommandError(f"ERR invalid regular expression: {reason}")


def _translate(pattern: bytes) -> bytes:
    """Translate a POSIX extended expression to RE2's syntax. Raises CommandError for an invalid one."""
    parts = [b""]
    depth = 0
    groups = 0
    previous = None
    for found in _TOKEN.finditer(pattern):
        text = found[0]
        if found.lastgroup == "set":
            text = _set(text)
        elif found.lastgroup == "repeat":
            if previous == "repeat":
                raise _invalid("Invalid use of repetition operators")
            # POSIX lets a repetition follow nothing. RE2 needs an operand, so it gets an empty group.
            text = (b"()" if parts[-1][:1] in (b"", b"(", b"|") else b"") + _repeat(text)
        elif text.startswith(b"\\"):
            text = _escape(text, groups)
        elif text == b")":
            if depth:
                depth -= 1
            else:
                text = rb"\)"  # unmatched, and so a literal
        elif text.startswith(b"(") and not text.endswith(b")"):
            depth += 1
            groups += 1
        parts.append(text)
        previous = found.lastgroup
    if depth:
        raise _invalid("Missing ')'")
    return b"".join(parts)


def _escape(text: bytes, groups: int) -> bytes:
    """Translate a backslash sequence. An unknown one is a literal byte, and a backreference is refused."""
    if len(text) == 1:
        raise _invalid("Trailing backslash")
    if text[1:].isdigit():
        if int(text[1:]) > groups:
            raise _invalid("Invalid back reference")
        raise CommandError("ERR regular expression backreferences are not supported")
    return text if len(text) > 2 else _ESCAPES.get(text, rb"\x%02x" % text[1])


def _repeat(text: bytes) -> bytes:
    """Check a repetition operator. Bounds in braces get their minimum spelled out, as RE2 requires."""
    if not text.startswith(b"{"):
        return text
    found = _BOUNDS.fullmatch(text)
    if found is None or not any(found.groups()):
        raise _invalid("Missing '}'" if text == b"{" else "Invalid contents of {}")
    least = int(found[1] or 0)
    most = int(found[3] or least)
    if least > most:
        raise _invalid("Invalid contents of {}")
    if most > _MAX_REPEATS:
        raise _invalid(f"Maximum repetition in {{}} larger than {_MAX_REPEATS}")
    return b"{%d,}" % least if found[2] and not found[3] else b"{%d,%d}" % (least, most)


def _set(text: bytes) -> bytes:
    """Translate a bracket expression. In POSIX, a backslash between brackets stands for itself."""
    found = _SET.fullmatch(text)
    if found is None:
        raise _invalid("Missing ']'")
    return found[1] + _MEMBER.sub(_member, found[2]) + b"]"


def _member(found: re.Match[bytes]) -> bytes:
    """Translate one member of a bracket expression: a named class, or a byte or range in hexadecimal."""
    name, collating, first, last = found.groups()
    if collating:
        raise _invalid("Unknown collating element")
    if not first:
        if name not in _CLASSES:
            raise _invalid("Unknown character class name")
        return found[0]
    if first > (last or first):
        raise _invalid("Invalid character range")
    return rb"\x%02x-\x%02x" % (first[0], (last or first)[0])
