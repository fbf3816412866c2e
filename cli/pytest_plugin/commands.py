"""When two recorded commands are alike, how a report shows one, and what makes it safe to repeat."""

from __future__ import annotations

import re
from collections.abc import Iterable
from hashlib import sha1

from shoal.cli.embedded.rules import Received

SCRIPTS = frozenset({"EVAL", "EVALSHA", "FCALL", "EVAL_RO", "EVALSHA_RO", "FCALL_RO"})

_MAX_WORDS, _MAX_WORD_LENGTH = 7, 48
_CONDITIONS = frozenset({"NX", "XX", "GET", "INCR", "GT", "LT", "IFEQ", "IFNE", "REPLACE", "*"})
"""Arguments that change what a second run does."""
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{6,}|(?=[a-z]*\d)[a-z\d]{16,}|\d+", re.I)

_CURES = {
    r"B?[LR]M?POP|B?ZM?POP(MIN|MAX)?|SPOP|H?GETDEL": (
        "A retry takes the next element. Move it to another key (LMOVE), and delete it when it is done."
    ),
    r"B?LMOVE|B?RPOPLPUSH|XREADGROUP|X(AUTO)?CLAIM": (
        "A retry takes the next element. Read the pending ones before you take a new one."
    ),
    r"[LR]PUSHX?|LINSERT|XADD|APPEND|S?PUBLISH|JSON\.\w+APPEND": (
        "A retry adds it twice. Give it an id, and skip known ids when you add or consume."
    ),
    r".*(INCR|DECR).*": "A retry counts twice. Use a script that skips a request id that it has seen.",
    r"[HM]?SETNX|SET .*NX.*": "A retry finds its own key. Store a unique token, and accept a key with it.",
    "|".join(SCRIPTS): "A retry runs the script twice. Store its result under a request id, and return that.",
}
_WATCH_CURE = "A retry reads its own change and repeats it. Store a request id with it, and check that first."
_OTHER_CURE = "A retry finds the work done, and gets another reply. Accept that reply, or read the state."


def likeness(command: Received) -> tuple[object, ...]:
    """It is equal for commands that differ only in their values, and in the numbers and ids in their keys."""
    keys = command.words[1:2] if command.name == "PUBLISH" else command.keys
    queued = tuple(dict.fromkeys(map(likeness, command.queued)))
    return action_of(command), patterns_of(keys), queued


def action_of(command: Received) -> str:
    return _script_of(command) or _with_conditions(command)


def patterns_of(keys: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted({_ID.sub("*", key) for key in keys}))


def _script_of(command: Received) -> str:
    if command.name in ("EVAL", "EVAL_RO"):  # many clients send the body once, and then its digest
        return sha1("".join(command.words[1:2]).encode("utf-8", "surrogateescape")).hexdigest()
    return "".join(command.words[1:2]) if command.name in SCRIPTS else ""


def _with_conditions(command: Received) -> str:
    return " ".join([command.name, *sorted(_CONDITIONS.intersection(map(str.upper, command.words[2:])))])


def usual_cure(command: Received) -> str:
    names = [name for each in (command, *command.queued) for name in (each.name, _with_conditions(each))]
    cures = (cure for pattern, cure in _CURES.items() if any(re.fullmatch(pattern, name) for name in names))
    return next(cures, _WATCH_CURE if command.watched else _OTHER_CURE)


def show(command: Received) -> str:
    """One line."""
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
    return (start if is_plain else repr(start.encode("utf-8", "surrogateescape"))[1:]) + "..." * (
        start != word
    )
