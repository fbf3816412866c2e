"""The arguments of a command as COMMAND DOCS describes them, and which of them remain after some words."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

_NUMBERS = {
    "integer": re.compile(r"[-+]?\d+"),
    "unix-time": re.compile(r"[-+]?\d+"),
    "double": re.compile(r"\(?[-+]?(\d|\.\d|inf).*", re.IGNORECASE),
}


@dataclass(frozen=True, slots=True)
class Argument:
    """One argument: a token, a value, a token with a value, or a `block` or `oneof` of `parts`."""

    kind: str
    name: str = ""
    token: str | None = None
    parts: tuple[Argument, ...] = ()
    is_optional: bool = False
    is_multiple: bool = False
    repeats_token: bool = False
    is_repetition: bool = False
    """It stands for the further occurrences of a multiple argument that was typed once."""


Arguments = tuple[Argument, ...]


def describe(arguments: Iterable[Argument]) -> str:
    """Write arguments in the notation of Redis's manual, such as `key [NX|XX] member [member ...]`."""
    return " ".join(map(_describe, arguments))


def _describe(argument: Argument) -> str:
    token = "" if argument.token is None else argument.token or '""'
    value = _describe_value(argument)
    text = f"{token} {value}".strip()
    if argument.is_repetition:
        text += " ..."
    elif argument.is_multiple:
        text += f" [{text if argument.repeats_token else value} ...]"
    return f"[{text}]" if argument.is_optional else text


def _describe_value(argument: Argument) -> str:
    match argument.kind:
        case "pure-token":
            return ""
        case "oneof":
            return "|".join(map(_describe, argument.parts))
        case "block":
            return describe(argument.parts)
    return argument.name


def remaining(arguments: Arguments, words: Sequence[str]) -> Arguments:
    """Return the arguments that may follow these words. There are none if a word does not fit.

    A word that is spelled like a possible token is taken for that, and not for a value.
    """
    for word in words:
        rest = _after(arguments, word, as_token=True)
        if rest is None:
            rest = _after(arguments, word, as_token=False)
        if rest is None:
            return ()
        arguments = rest
    return arguments


def next_tokens(arguments: Arguments) -> Iterator[str]:
    """Yield the tokens with which these arguments may start."""
    for argument in _reachable(arguments):
        if argument.token is not None:
            yield argument.token
        elif argument.kind == "oneof":
            for choice in argument.parts:
                yield from next_tokens((choice,))
        else:
            yield from next_tokens(argument.parts)


def _reachable(arguments: Arguments) -> Arguments:
    """Return the arguments that can take the next word: all up to the first required one."""
    for position, argument in enumerate(arguments):
        if not argument.is_optional:
            return arguments[: position + 1]
    return arguments


def _after(arguments: Arguments, word: str, *, as_token: bool) -> Arguments | None:
    """Give a word to the first argument that takes it, and return what remains. Returns None if none does.

    Adjacent options may come in any order, so those that a token skips remain. A required argument ends them,
    and a token ends the optional values before it.
    """
    for position, argument in enumerate(_reachable(arguments)):
        rest = _after_first_word(argument, word, as_token=as_token)
        if rest is not None:
            skipped = arguments[:position] if argument.is_optional else ()
            options = [each for each in skipped if any(next_tokens((each,)))]
            return *rest, *options, *arguments[position + 1 :]
    return None


def _after_first_word(argument: Argument, word: str, *, as_token: bool) -> Arguments | None:
    """Return what remains of an argument that starts with this word, or None if it cannot start so."""
    once = replace(argument, is_optional=False, is_multiple=False, is_repetition=False)
    rest: Arguments | None = None
    if argument.token is not None:
        if word.upper() == argument.token.upper():
            rest = () if argument.kind == "pure-token" else _expanded(replace(once, token=None))
    elif argument.kind == "block":
        rest = _after(argument.parts, word, as_token=as_token)
    elif argument.kind == "oneof":
        choices = (_after_first_word(choice, word, as_token=as_token) for choice in argument.parts)
        rest = next((choice for choice in choices if choice is not None), None)
    elif not as_token and (argument.kind not in _NUMBERS or _NUMBERS[argument.kind].fullmatch(word)):
        rest = ()
    if rest is None or not argument.is_multiple:
        return rest
    token = argument.token if argument.repeats_token else None
    return *rest, replace(argument, token=token, is_optional=True, is_repetition=True)


def _expanded(argument: Argument) -> Arguments:
    return argument.parts if argument.kind == "block" else (argument,)
