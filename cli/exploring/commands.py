"""Recognizes a recorded command in another run, and shows it in a report."""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from hashlib import sha1

from shoal.cli.embedded.rules import ReceivedCommand

SCRIPTS = frozenset({"EVAL", "EVALSHA", "FCALL", "EVAL_RO", "EVALSHA_RO", "FCALL_RO"})
EXPIRES = ("EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT")

_MAX_WORDS = 7
_MAX_WORD_LENGTH = 48
_CONDITIONS = frozenset({"NX", "XX", "GET", "INCR", "GT", "LT", "IFEQ", "IFNE", "REPLACE", "*"})
"""Arguments that change what a second run does."""
_REPEATABLE = frozenset({"SET", "SETEX", "PSETEX", "MSET", "HMSET", *EXPIRES})
"""Without conditions, a second run of these has the same effect and the same reply."""
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{6,}|(?=[a-z]*\d)[a-z\d]{16,}|\d+", re.I)
_TOKEN = re.compile(r"(?<![\w+-])(?=[\w+-]*[A-Z])(?=[\w+-]*[a-z])[\w+-]{16,}")
"""A long word in mixed case, such as random bytes in Base64."""
_END_OF_PREFIX = re.compile(r"(?<=[\w}])[:.|/]")


def fingerprint(command: ReceivedCommand) -> tuple[object, ...]:
    """Return what is left of a command without its values, and without the numbers and IDs in its keys."""
    keys = command.words[1:2] if command.name == "PUBLISH" else command.keys
    queued = tuple(dict.fromkeys(map(fingerprint, command.queued)))
    return action_of(command), patterns_of(keys), queued


def action_of(command: ReceivedCommand) -> str:
    """Return what a command does: its script, or its name with options such as NX."""
    return _script_of(command) or with_conditions(command)


def is_repeatable(command: ReceivedCommand) -> bool:
    """Whether nobody can tell if a command has run once or twice."""
    return not command.writes or all(action_of(each) in _REPEATABLE for each in command.queued or [command])


def all_keys(command: ReceivedCommand) -> list[str]:
    """Return a command's keys. For EXEC, they include those of its transaction."""
    return [key for each in (command, *command.queued) for key in each.keys]


def pattern_of(key: str) -> str:
    """Replace the numbers, IDs and random tokens in a key with asterisks."""
    return _ID.sub("*", _TOKEN.sub("*", key))


def patterns_of(keys: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(map(pattern_of, keys))))


def key_prefixes(command: ReceivedCommand) -> tuple[str, ...]:
    """Return the patterns of the first parts of its keys. The rest is often data, such as a user's name."""
    return patterns_of(_END_OF_PREFIX.split(key, maxsplit=1)[0] for key in all_keys(command))


def all_words(command: ReceivedCommand) -> set[str]:
    """Return a command's words. For EXEC, they include those of its transaction."""
    return {word for each in (command, *command.queued) for word in each.words}


def fixed_words(command: ReceivedCommand, common: Container[str]) -> set[str]:
    """Return the words that a command should have in every run.

    Those are its name, its script, and the arguments that are among `common` and have no number or ID.
    """
    words = set(command.words[: 2 if command.name in SCRIPTS else 1])
    short = (word for word in all_words(command) if len(word) <= _MAX_WORD_LENGTH)
    return words.union(word for word in short if word in common and pattern_of(word) == word)


def _script_of(command: ReceivedCommand) -> str:
    if command.name in ("EVAL", "EVAL_RO"):  # many clients send the body once, and then its digest
        return sha1("".join(command.words[1:2]).encode("utf-8", "surrogateescape")).hexdigest()
    return "".join(command.words[1:2]) if command.name in SCRIPTS else ""


def with_conditions(command: ReceivedCommand) -> str:
    return " ".join([command.name, *sorted(_CONDITIONS.intersection(map(str.upper, command.words[2:])))])


def show(command: ReceivedCommand) -> str:
    """Format a command, or a whole transaction, as one short line."""
    if not command.queued:
        return show_words(command.words)
    parts = [show_words([each.name, *each.keys]) for each in command.queued]
    return "; ".join(["MULTI", *_first_few(parts), "EXEC"])


def show_words(words: Iterable[str]) -> str:
    return " ".join(map(_show_word, _first_few(list(words))))


def _first_few(words: list[str]) -> list[str]:
    return words if len(words) <= _MAX_WORDS + 1 else [*words[:_MAX_WORDS], "..."]


def _show_word(word: str) -> str:
    start = word[:_MAX_WORD_LENGTH]
    is_plain = start and start.isprintable() and " " not in start
    shown = start if is_plain else repr(start.encode("utf-8", "surrogateescape"))[1:]
    return shown if start == word else f"{shown}..."
