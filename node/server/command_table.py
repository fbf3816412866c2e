"""Every command as one server knows it, by the names its clients may call it and its subcommands."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.node.commands.foreign_commands import FOREIGN_COMMANDS, REWORDINGS
from shoal.node.commands.registry import COMMANDS
from shoal.node.commands.spec import CommandSpec, Handler
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, quoted
from shoal.node.server.command_entry import CommandEntry
from shoal.node.server.config.config import Renaming

_LONGEST_QUOTED = 128


class RenamingError(Exception):
    """A `rename-command` that makes no sense; the message says why."""

    def __init__(self, renaming: Renaming, reason: str) -> None:
        super().__init__(reason)
        self.renaming = renaming


class CommandTable:
    """The commands of one server, renamed as its configuration says."""

    def __init__(self, renamings: Iterable[Renaming]) -> None:
        self.entries: dict[bytes, CommandEntry] = {}
        """By the name as clients spell it: lower case, upper case, and any mixture once seen."""
        self.subcommands: dict[bytes, dict[bytes, CommandEntry]] = {}
        self._bare_containers: dict[bytes, CommandEntry] = {}
        """Containers that also do something by themselves: COMMAND."""
        self.all_entries: list[CommandEntry] = []
        self._foreign = {
            spec.full_name.encode(): CommandEntry(spec, spec.handler)
            for spec in FOREIGN_COMMANDS
            if spec.handler
        }
        self._add(COMMANDS.values())
        for renaming in renamings:
            self._rename(renaming)

    def knows(self, argv: Arguments) -> bool:
        """Whether there is such a command, whatever its arguments."""
        return self.look_up(argv) is not None

    def can_replay(self, argv: Arguments) -> bool:
        """Whether a primary or an append-only file may have this command, whatever its arguments."""
        return self.look_up(argv) is not None or argv[0].lower() in self._foreign

    def find_replayed(self, argv: Arguments) -> tuple[CommandEntry, Arguments]:
        """`find` for a command of a primary or an append-only file; also returns the words to run it with."""
        try:
            entry = self.find(argv)
        except CommandError:
            foreign = self._foreign.get(argv[0].lower())
            if foreign is None or len(argv) < foreign.min_args:
                raise
            return foreign, argv
        reword = REWORDINGS.get(entry.spec.name)
        return entry, argv if reword is None else reword(argv)

    def look_up(self, words: Sequence[bytes]) -> CommandEntry | None:
        """The entry of a command line, whatever its arity; None if there is no such command."""
        name = words[0].lower()
        children = self.subcommands.get(name)
        if children is None:
            return self.entries.get(name)
        return children.get(words[1].lower()) if len(words) > 1 else self._bare_containers.get(name)

    def find(self, argv: Arguments) -> CommandEntry:
        """The entry of a command line, its arity checked."""
        name = argv[0].lower()
        entry = self.entries.get(name)
        if entry is None:
            children = self.subcommands.get(name)
            if children is None:
                raise CommandError(_unknown_command(argv))
            if len(argv) == 1:
                if name in self._bare_containers:
                    return self._bare_containers[name]
                raise CommandError(_wrong_arity(name.decode()))
            entry = children.get(argv[1].lower())
            if entry is None:
                shown = _quoted(argv[1], _LONGEST_QUOTED)
                raise CommandError(b"ERR unknown subcommand %b. Try %b HELP." % (shown, name.upper()))
        elif argv[0] not in self.entries and len(self.entries) < 4 * len(COMMANDS):
            self.entries[argv[0]] = entry
        if not entry.min_args <= len(argv) <= entry.max_args:
            entry.rejected_calls += 1
            raise CommandError(_wrong_arity(entry.spec.full_name))
        return entry

    def _add(self, specs: Iterable[CommandSpec]) -> None:
        for spec in specs:
            name = spec.name.lower().encode()
            if spec.subcommands:
                self.subcommands[name] = {
                    child: self._entry(sub, sub.handler)
                    for child, sub in spec.subcommands.items()
                    if sub.handler
                }
                if spec.handler is not None:
                    self._bare_containers[name] = self._entry(spec, spec.handler)
            elif spec.handler is not None:
                self.entries[name] = self.entries[name.upper()] = self._entry(spec, spec.handler)

    def _entry(self, spec: CommandSpec, handler: Handler) -> CommandEntry:
        entry = CommandEntry(spec, handler)
        self.all_entries.append(entry)
        return entry

    def _rename(self, renaming: Renaming) -> None:
        """The old name is unknown from now on; so is the command, if the new one is empty."""
        name, new_name = [word.lower().encode("utf-8", "surrogateescape") for word in renaming[:2]]
        entry = self.entries.pop(name, None)
        self.entries.pop(name.upper(), None)
        children = self.subcommands.pop(name, None)
        bare = self._bare_containers.pop(name, None)
        if entry is None and children is None:
            raise RenamingError(renaming, "No such command in rename-command")
        if new_name in self.entries or new_name in self.subcommands:
            raise RenamingError(renaming, "Target command name already exists")
        if new_name and entry is not None:
            self.entries[new_name] = self.entries[new_name.upper()] = entry
        if new_name and children is not None:
            self.subcommands[new_name] = children
        if new_name and bare is not None:
            self._bare_containers[new_name] = bare


def _unknown_command(argv: Arguments) -> bytes:
    shown = b""
    for word in argv[1:]:
        if len(shown) >= _LONGEST_QUOTED:
            break
        shown += _quoted(word, _LONGEST_QUOTED - len(shown)) + b" "
    name = _quoted(argv[0], _LONGEST_QUOTED)
    return b"ERR unknown command %b, with args beginning with: %b" % (name, shown)


def _quoted(word: bytes, longest: int) -> bytes:
    return b"'%b'" % quoted(word)[:longest]


def _wrong_arity(full_name: str) -> str:
    return f"ERR wrong number of arguments for '{full_name}' command"
