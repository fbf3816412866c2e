"""Help, hints and completions from the server's COMMAND DOCS.

The server's texts are escaped as they are read, so none can send control characters to the terminal.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from shoal import __version__
from shoal.cli.console.output import escape
from shoal.cli.network.blocking import Frame
from shoal.cli.shell.syntax import Argument, Arguments, describe, next_tokens, remaining

_OWN_COMMANDS = ("HELP", "CLEAR", "EXIT", "QUIT")
_MAX_NESTING = 8
"""Each level of repeated arguments can double the length of a description."""
_OVERVIEW = f"""shoal cli {__version__}
  help COMMAND    the arguments and the purpose of a command, as in: help set
  help @GROUP     the same for all commands of a group, as in: help @string
  5 COMMAND       run a command five times
  :set nohints    hide the hints while typing; :set hints shows them
  clear, quit     clear the screen; leave
Tab completes commands, options and help topics. Ctrl-R searches the history."""


@dataclass(frozen=True, slots=True)
class CommandDoc:
    """`name` is one word in upper case, or two for a subcommand."""

    name: tuple[str, ...]
    arguments: Arguments
    summary: str
    since: str
    group: str


class CommandDocs:
    """The commands of one server. It is empty for a server that has not told them."""

    def __init__(self, reply: Frame | None = None) -> None:
        docs = _read_commands(reply) if reply else ()
        self._docs = {doc.name: doc for doc in sorted(docs, key=lambda doc: doc.name)}
        self.groups = sorted({f"@{doc.group}" for doc in self._docs.values() if doc.group})

    def __bool__(self) -> bool:
        return bool(self._docs)

    def __contains__(self, name: str) -> bool:
        return (name,) in self._docs

    def has_command(self, words: Sequence[str]) -> bool:
        """Whether these words begin with a command of the server or the prompt, and any subcommand exists."""
        name = tuple(word.upper() for word in words[:2])
        if len(name) == 2 and self._names_after(name[:1]):
            return name in self._docs
        return any(first in self or first in (*_OWN_COMMANDS, "?", ":SET") for first in name[:1])

    def help(self, topic: Sequence[str]) -> str | None:
        """Describe a command with its subcommands, a group, or the shell. Returns None for anything else."""
        if not topic:
            return _OVERVIEW
        if topic[0].startswith("@"):
            docs = [doc for doc in self._docs.values() if f"@{doc.group}".lower() == topic[0].lower()]
        else:
            name = tuple(word.upper() for word in topic)
            docs = [doc for doc in self._docs.values() if doc.name[: len(name)] == name]
        return "".join(map(_help_entry, docs)) + "\n" if docs else None

    def hint(self, words: Sequence[str]) -> str:
        """Describe the arguments that may follow these words."""
        return describe(self._remaining(words))

    def next_words(self, words: Sequence[str]) -> list[str]:
        """Return the commands, subcommands, tokens or help topics that may follow these words."""
        if not words:
            return sorted({*self._names_after(()), *_OWN_COMMANDS})
        if words[0].upper() in ("HELP", "?"):
            return self._names_after(words[1:]) + ([] if words[1:] else self.groups)
        return self._names_after(words) or sorted(set(next_tokens(self._remaining(words))) - {""})

    def _names_after(self, words: Sequence[str]) -> list[str]:
        parent = tuple(word.upper() for word in words)
        return [name[-1] for name in self._docs if name[:-1] == parent]

    def _remaining(self, words: Sequence[str]) -> Arguments:
        for length in (2, 1):
            if doc := self._docs.get(tuple(word.upper() for word in words[:length])):
                return remaining(doc.arguments, words[len(doc.name) :])
        return ()


def _help_entry(doc: CommandDoc) -> str:
    details = {"summary": doc.summary, "since": doc.since, "group": doc.group}
    lines = [" ".join([*doc.name, describe(doc.arguments)]).rstrip()]
    lines += [f"{label}: {text}" for label, text in details.items() if text]
    return "\n" + "".join(f"  {line}\n" for line in lines)


def _read_commands(reply: Frame) -> Iterator[CommandDoc]:
    for name, entry in _fields(reply).items():
        fields = _fields(entry)
        yield CommandDoc(
            name=tuple(name.upper().split("|")),
            arguments=_read_arguments(fields, depth=0),
            summary=_text(fields, "summary"),
            since=_text(fields, "since"),
            group=_text(fields, "group"),
        )
        if "subcommands" in fields:
            yield from _read_commands(fields["subcommands"])


def _read_arguments(owner: dict[str, Frame], depth: int) -> Arguments:
    if "arguments" not in owner or depth > _MAX_NESTING:
        return ()
    return tuple(_read_argument(_fields(entry), depth) for entry in owner["arguments"].items)


def _read_argument(fields: dict[str, Frame], depth: int) -> Argument:
    flags = {flag.text for flag in fields["flags"].items} if "flags" in fields else set()
    return Argument(
        kind=_text(fields, "type"),
        name=_text(fields, "display_text") or _text(fields, "name"),
        token=_text(fields, "token") if "token" in fields else None,
        parts=_read_arguments(fields, depth + 1),
        is_optional="optional" in flags,
        is_multiple="multiple" in flags,
        repeats_token="multiple_token" in flags,
    )


def _fields(frame: Frame) -> dict[str, Frame]:
    """Read a map, which is a flat array in RESP2."""
    return {escape(key.text): value for key, value in zip(frame.items[::2], frame.items[1::2], strict=False)}


def _text(fields: dict[str, Frame], name: str) -> str:
    return escape(fields[name].text) if name in fields else ""
