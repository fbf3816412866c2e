"""Finds the declared arguments that a command uses.

A search for keywords would take a key named GET or a member named NX for an option. So this walks through the
declaration as a parser does. It validates nothing: where the words stop fitting, it stops, and the handler
reports the error.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

from shoal.node.commands.spec import Arg, CommandSpec

_NUMBER_STARTS = frozenset(b"0123456789+-.")


def used_arguments(spec: CommandSpec, argv: Sequence[bytes]) -> list[tuple[Arg, bytes]]:
    """Return each declared argument that is present, at any depth, with its first word."""
    matcher = _Matcher(spec, argv)
    matcher.take_sequence(spec.arguments)
    return matcher.found


class _Matcher:
    """Consumes a command's words along its declared arguments, and collects the used ones in `found`."""

    def __init__(self, spec: CommandSpec, argv: Sequence[bytes]) -> None:
        self._spec = spec
        self._argv = argv
        self._position = 2 if "|" in spec.name else 1
        self._keys: set[int] | None = None
        self.found: list[tuple[Arg, bytes]] = []

    @property
    def _word(self) -> bytes | None:
        return self._argv[self._position] if self._position < len(self._argv) else None

    def take_sequence(self, arguments: Sequence[Arg]) -> None:
        """Take arguments in their declared order. Adjacent ones with keywords may come in any order."""
        for are_options, run in groupby(arguments, _has_keyword):
            if are_options:
                self._take_options(list(run))
            else:
                for argument in run:
                    self._take(argument)

    def _take_options(self, options: list[Arg]) -> None:
        """Take adjacent options in any order.

        A required one counts once, so that the key in `BITOP AND DIFF source` is no second operation.
        """
        while (option := next(filter(self._is_next, options), None)) is not None:
            self._take(option)
            if not (option.optional or option.multiple):
                options.remove(option)

    def _take(self, argument: Arg) -> None:
        """Record an argument as used if a word is left, and consume its keyword and its values."""
        word = self._word
        if word is None:
            return
        self.found.append((argument, word))
        if argument.token is not None:
            self._position += 1
        if argument.type == "pure-token":
            return
        self._take_value(argument)
        while argument.multiple and self._continues(argument):
            self._take_value(argument)

    def _take_value(self, argument: Arg) -> None:
        """Consume one value of an argument: a block's members, one of its choices, or a single word."""
        if argument.type == "block":
            self.take_sequence(argument.arguments)
        elif argument.type == "oneof":
            self._take_choice(argument.arguments)
        else:
            self._position += 1

    def _take_choice(self, choices: Sequence[Arg]) -> None:
        """Take the choice whose keyword is next, or else one without a keyword."""
        fitting = [*filter(self._is_next, choices), *(each for each in choices if not _has_keyword(each))]
        if fitting:
            self._take(fitting[0])
        else:
            self._position += 1

    def _is_next(self, argument: Arg) -> bool:
        """Whether the next word is a keyword that starts this argument."""
        if argument.token is not None:
            word = self._word
            return word is not None and len(word) == len(argument.token) and _spells(word, argument.token)
        parts = argument.arguments if argument.type == "oneof" else argument.arguments[:1]
        return any(map(self._is_next, parts))

    def _continues(self, argument: Arg) -> bool:
        """Whether the next word is another value of a repeated argument. Strings extend to the end."""
        word = self._word
        if word is None:
            return False
        if argument.arguments and _has_keyword(argument.arguments[0]):
            return any(map(self._is_next, argument.arguments))
        kind = argument.arguments[0].type if argument.arguments else argument.type
        if kind == "key":
            if self._keys is None:
                self._keys = set(self._spec.key_positions(self._argv))
            return self._position in self._keys
        if kind in ("integer", "double"):
            return bool(word) and (word[0] in _NUMBER_STARTS or word.lower().startswith(b"inf"))
        return True


def _has_keyword(argument: Arg) -> bool:
    """Whether each use of the argument starts with a keyword."""
    if argument.token is not None:
        return True
    if argument.type == "oneof":
        return all(map(_has_keyword, argument.arguments))
    return argument.type == "block" and _has_keyword(argument.arguments[0])


def _spells(word: bytes, keyword: str) -> bool:
    return word.upper() == keyword.encode()
