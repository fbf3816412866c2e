"""Cuts a query into tokens, and reads its values: words, numbers and parameters.

A token is the bytes that it has in the query, and its first byte tells its kind. As in Redis, punctuation
that means nothing only separates words.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from shoal.node.modules.search.index.tokens import unescaped
from shoal.node.modules.search.query.nodes import Fields, Pattern
from shoal.node.modules.search.words import shown, to_number
from shoal.plugin import CommandError

MAX_QUERY_BYTES = 1 << 20
MAX_TOKENS = 50_000
MAX_PARAMETER_BYTES = 4 << 20
"""A parameter counts each time that the query uses it."""
END = b" "

TERM = rb"(?:[\w\x80-\xff]++|\\[\s!-/:-@\[-`{-~])++"
_NUMBER = rb"[+-]?\d*+\.\d++(?:[eE][+-]?\d++)?|[+-]\d++(?:[eE][+-]?\d++)?|\d++[eE][+-]\d++|[+-](?i:inf)\b"
_DOUBLE_QUOTED = rb'"(?:[^"\\]++|\\.)*+"'
_SINGLE_QUOTED = rb"'(?:[^'\\]++|\\.)*+'"
_SYMBOLS = rb"=>|[|(){}\[\]:;~*%\"-]"
# What a token is in dialect 1, and in the later dialects.
_TOKENS_1 = re.compile(
    rb"[@$]%s|\*?(?:%s|%s)\*?|%s|%s" % (TERM, _NUMBER, TERM, _DOUBLE_QUOTED, _SYMBOLS), re.DOTALL
)
_TOKENS_2 = re.compile(
    rb"@%s|w%s|\*?(?:%s|\$?%s|%s|%s)\*?|%s|[!=]=|[<>]=?"
    % (TERM, _SINGLE_QUOTED, _NUMBER, TERM, _DOUBLE_QUOTED, _SINGLE_QUOTED, _SYMBOLS),
    re.DOTALL,
)
_WHOLE_NUMBER = re.compile(rb"%s|\d++(?:[eE]\d++)?|(?i:inf)" % _NUMBER)

COMPARISONS = frozenset((b"==", b"!=", b"<", b"<=", b">", b">="))
SYMBOLS = frozenset((END, b"=>", *b'| ( ) { } [ ] : ; ~ * % " -'.split())) | COMPARISONS
AT, DOLLAR, STAR = b"@$*"
QUOTES = b"\"'"


class Scanner:
    """The tokens of one query, and a position among them. `token` is the next one."""

    def __init__(self, text: bytes, dialect: int, parameters: Mapping[bytes, bytes]) -> None:
        if len(text) > MAX_QUERY_BYTES:
            raise CommandError(f"The query is longer than {MAX_QUERY_BYTES} bytes")
        self._source = text
        self._parameters = parameters
        self.dialect = dialect
        self._pattern = _TOKENS_1 if dialect == 1 else _TOKENS_2
        tokens: list[bytes] = self._pattern.findall(text)
        if len(tokens) > MAX_TOKENS:
            raise CommandError(f"The query has more than {MAX_TOKENS} tokens")
        # Only then is the slower pass needed, which drops the comparisons that follow no field.
        if not COMPARISONS.isdisjoint(tokens):
            tokens = [match[0] for match in self._matches()]
        self._tokens = [*tokens, END, END]
        self._position = self._parameter_bytes = 0
        self.token = self._tokens[0]

    def _matches(self) -> Iterator[re.Match[bytes]]:
        """Yield the match of each token in the query.

        A comparison needs a field before it. Elsewhere, as in `a<b`, it is punctuation.
        """
        previous = END
        for match in self._pattern.finditer(self._source):
            if match[0] not in COMPARISONS or previous[0] == AT or previous in COMPARISONS:
                previous = match[0]
                yield match

    def take(self) -> bytes:
        """Return the next token, and move past it. Raises a syntax error at the end."""
        token = self.token
        if token is END:
            raise self.error()
        self._position += 1
        self.token = self._tokens[self._position]
        return token

    def skip(self, symbol: bytes) -> bool:
        """Move past the next token if it is this symbol, and return whether it was."""
        if self.token != symbol:
            return False
        self._position += 1
        self.token = self._tokens[self._position]
        return True

    def expect(self, symbol: bytes) -> None:
        """Move past this symbol, or raise a syntax error if it is not next."""
        if self.token != symbol:
            raise self.error()
        self._position += 1
        self.token = self._tokens[self._position]

    def ahead(self, count: int) -> bytes:
        """Return the token that comes this many places after `token`."""
        return self._tokens[self._position + count]

    def taken_since(self, position: int) -> list[bytes]:
        return self._tokens[position : self._position]

    def error(self, reason: str = "Syntax error") -> CommandError:
        """Describe the next token as Redis does: with its offset, and the last word up to there."""
        offset = 0
        near = b""
        for _, match in zip(range(self._position + 1), self._matches(), strict=False):
            offset = match.start()
            if match[0] not in SYMBOLS and (self.dialect > 1 or match[0][0] not in QUOTES):
                near = match[0].lstrip(b"@$").strip(b"*\"'")
        if self.token == b"=>" and not near:  # KNN in dialect 1. Many guides quote this error.
            near = self._source[offset + 1 : offset + 3]
        elif self.token == b"=>" and self.dialect > 1 and self._source.startswith(b"=>[", offset):
            # The filter of KNN lacks its parentheses.
            offset += 2
            near = b">["
        return CommandError(f"{reason} at offset {offset} near {shown(near)}")

    def is_at_word(self) -> bool:
        """Whether the next token is a plain word, a number or a parameter."""
        token = self.token
        return token not in SYMBOLS and token[0] not in b"@*\"'" and not _is_marked(token)

    def is_at_clinging(self) -> bool:
        """Return whether a number, a parameter or a pattern is next.

        In dialect 2, such a token still belongs to the operand of a preceding `@field:`, `-` or `~`.
        """
        token = self.token
        if token in SYMBOLS:
            return token == b"%"
        return token[0] in b"$*" or _is_marked(token) or _WHOLE_NUMBER.fullmatch(token) is not None

    def word(self) -> bytes:
        """Read a word, a number or a parameter, and return its value without escapes."""
        if not self.is_at_word() or (self.dialect == 1 and self.token[0] == DOLLAR):
            raise self.error()
        return self._value(self.take())

    def field(self) -> bytes:
        """Read `@name`, and return the name."""
        if self.token[0] != AT:
            raise self.error()
        return unescaped(self.take()[1:])

    def parameter(self) -> tuple[bytes, bytes]:
        """Read `$name`, and return the name and its value, which may be binary."""
        token = self.token
        return self.parameter_name(), self._parameter(token)

    def parameter_name(self) -> bytes:
        if self.token[0] != DOLLAR or not self.is_at_word():
            raise self.error()
        return self.take()[1:]

    def number(self, complaint: str = "") -> float:
        """Read a number or a numeric parameter, with any minus signs before it.

        If a parameter is not a number, the error begins with the `complaint`, if there is one.
        """
        sign = 1
        while self.skip(b"-"):
            sign = -sign
        if self.token[0] == DOLLAR:
            name = self.token
            text = self.word()
            if (number := to_number(text)) is None:
                raise CommandError(f"{complaint}: {shown(text)}") if complaint else not_a_number(name, text)
        elif (number := to_number(self.token)) is None:
            raise self.error()
        else:
            self.take()
        return sign * number

    def quoted(self) -> bytes | None:
        """Read a quoted string if one is next. The result still has its escapes."""
        token = self.token
        return self.take()[1:-1] if len(token) > 1 and token[0] in QUOTES and token[-1] != STAR else None

    def pattern(self, fields: Fields) -> Pattern | None:
        """Read `a*`, `*a`, `*a*` or `w'a?'` if one is next."""
        token = self.token
        if token in SYMBOLS or token[0] == AT:
            return None
        if token.startswith(b"w'"):
            text = self.take()[2:-1]
            return Pattern("WILDCARD", self._parameter(text) if text.startswith(b"$") else text, fields)
        leads = token[0] == STAR
        trails = _ends_with_star(token)
        if not leads and not trails:
            return None
        body = self.take()[leads : len(token) - trails]
        text = unescaped(body[1:-1]) if body[0] in QUOTES else self._value(body)
        return Pattern("PREFIX" if not leads else "INFIX" if trails else "SUFFIX", text, fields)

    def _value(self, token: bytes) -> bytes:
        return unescaped(self._parameter(token) if token[0] == DOLLAR else token)

    def _parameter(self, token: bytes) -> bytes:
        """Return the value of `$name`, and count it toward `MAX_PARAMETER_BYTES`. Dialect 1 has none."""
        if self.dialect == 1:
            raise self.error()
        value = self._parameters.get(token[1:])
        if value is None:
            raise CommandError(f"No such parameter `{shown(token[1:])}`")
        self._parameter_bytes += len(value)
        if self._parameter_bytes > MAX_PARAMETER_BYTES:
            raise CommandError(f"The parameters add more than {MAX_PARAMETER_BYTES} bytes to the query")
        return value


def not_a_number(token: bytes, value: bytes) -> CommandError:
    return CommandError(f"Invalid numeric value ({shown(value)}) for parameter `{shown(token[1:])}`")


def _is_marked(token: bytes) -> bool:
    """Return whether a token is a pattern, because it ends with a star or has the form `w'...'`."""
    return token[-1] in b"*'" and (token.startswith(b"w'") or _ends_with_star(token))


def _ends_with_star(token: bytes) -> bool:
    """Return whether a token ends with a star that no odd number of backslashes escapes."""
    return token[-1] == STAR and (len(token) - len(token[:-1].rstrip(b"\\"))) % 2 == 1
