"""The command table and the `command` decorator that fills it.

Built-in commands and plug-ins register the same way, when their modules are imported. A duplicate name raises
an error at import time.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TypeVar

from shoal.node.commands.origins import DEFAULT_ORIGIN, Form, Origin
from shoal.node.commands.reply_changes import ReplyChange
from shoal.node.commands.spec import Arg, ChannelSpec, CommandSpec, Flag, Handler, KeySpec, Merged, RunsOn

COMMANDS: dict[bytes, CommandSpec] = {}
"""Every command by its lower-case name. Subcommands are in their container's `subcommands`."""

_BUILT_IN_MODULES = "shoal.node.modules"
"""A plug-in may take over the names of this package's commands."""
OPT_IN_COMMANDS: dict[bytes, CommandSpec] = {}
"""Commands of other servers that a node has only with the directive `emulate`. See `Origin.is_opt_in`."""

_LATER_COMMANDS = ("CLIENT|CAPA", "CLUSTER|FLUSHSLOT", "TRIMSLOTS", "XCFGSET", "XIDMPRECORD", "XNACK")
"""A plug-in may also take these and the array commands, as the page on plug-ins promises."""

PLUG_INS: dict[str, str] = {}
"""The plug-ins that have registered commands or described themselves: name -> file."""
PLUG_IN_NAMES: dict[str, str] = {}
"""The name of each Python package that has described itself."""
PLUG_IN_VERSIONS: dict[str, int] = {}

H = TypeVar("H", bound=Handler)


def command(
    name: str,
    *,
    arity: int,
    flags: Flag,
    group: str,
    since: str,
    complexity: str,
    summary: str,
    keys: tuple[KeySpec, ...] = (),
    channels: ChannelSpec | None = None,
    arguments: tuple[Arg, ...] = (),
    acl: frozenset[str] | set[str] = frozenset(),
    tips: tuple[str, ...] = (),
    history: tuple[tuple[str, str], ...] = (),
    deprecated_since: str | None = None,
    replaced_by: str | None = None,
    internal: bool = False,
    permission_of: str = "",
    is_shard_query: bool = False,
    runs_on: RunsOn | None = None,
    merged: Merged | None = None,
    origin: Origin = DEFAULT_ORIGIN,
    forms: tuple[Form, ...] = (),
    replies: tuple[ReplyChange, ...] = (),
) -> Callable[[H], H]:
    """Declare a command (`GET`) or a subcommand (`CONFIG|GET`, after its `container`).

    `arity` counts the name (and the subcommand's name): negative means at least. `acl` names
    categories beyond those that follow from flags and group. `runs_on` and `merged` tell the built-in proxy,
    which serves clients without cluster support, where to run a command without keys, and how to merge the
    replies. `CommandSpec` explains the other parameters.
    """

    def register(handler: H) -> H:
        add(
            CommandSpec(
                name=name,
                arity=arity,
                flags=flags,
                group=group,
                since=since,
                complexity=complexity,
                summary=summary,
                keys=keys,
                channels=channels,
                arguments=arguments,
                acl=frozenset(acl),
                tips=tips,
                history=history,
                deprecated_since=deprecated_since,
                replaced_by=replaced_by,
                internal=internal,
                permission_of=permission_of,
                is_shard_query=is_shard_query,
                handler=handler,
                runs_on=runs_on
                or _default_runs_on(name, handler, flags, is_for_nodes=internal and bool(permission_of)),
                merged=merged,
                origin=origin,
                forms=forms,
                replies=replies,
            )
        )
        return handler

    return register


def _default_runs_on(name: str, handler: Handler, flags: Flag, *, is_for_nodes: bool) -> RunsOn | None:
    """Return where the proxy runs a command that does not declare it, or None.

    A command that only nodes send gets USUAL_PORT, with which the proxy refuses it. A subcommand inherits its
    container's refusal. Any other value is inherited only by a plug-in's command that does not write: a wrong
    default would give partial answers, so a built-in command must declare its own.
    """
    if is_for_nodes:
        return RunsOn.USUAL_PORT
    parent = COMMANDS.get(name.rpartition("|")[0].lower().encode())
    place = None if parent is None else parent.runs_on
    may_inherit = not (handler.__module__.startswith("shoal.") or Flag.WRITE in flags)
    return place if place and (place.is_refused or may_inherit) else None


def container(
    name: str,
    *,
    group: str,
    since: str,
    summary: str,
    flags: Flag = Flag.NONE,
    runs_on: RunsOn | None = None,
    origin: Origin = DEFAULT_ORIGIN,
) -> None:
    """Declare a command that only holds subcommands, such as CONFIG."""
    add(
        CommandSpec(
            name=name,
            arity=-2,
            flags=flags,
            group=group,
            since=since,
            complexity="Varies with the subcommand.",
            summary=summary,
            runs_on=runs_on,
            origin=origin,
        )
    )


def add(spec: CommandSpec) -> None:
    """Put a declaration into the table; ValueError if its name is taken or its container is missing."""
    _check_runs_on(spec)
    parent, _, child = spec.name.lower().encode().partition(b"|")
    if not child:
        table = OPT_IN_COMMANDS if spec.origin.is_opt_in else COMMANDS
        key = parent
    elif parent in COMMANDS:
        table = COMMANDS[parent].subcommands
        key = child
    else:
        raise ValueError(f"{spec.name}: declare the container {parent.decode()!r} first")
    if key in table:
        _release_name(table[key])
    table[key] = spec
    # For MODULE LIST: a plug-in that has not called `describe_plug_in` is listed by its module's name.
    if spec.plug_in is not None and plug_in_name(spec) == spec.plug_in:
        PLUG_INS[spec.plug_in] = _file_of(spec.plug_in)


def _check_runs_on(spec: CommandSpec) -> None:
    """Raise ValueError unless `runs_on` fits the command's `merged`, its flags and its origin.

    The proxy needs a merge for the replies of several nodes. It may run a write only on one shard or on all.
    """
    place = spec.runs_on
    if (spec.merged is not None) != (place is not None and place.is_several):
        raise ValueError(f"{spec.name}: declare `merged` if and only if it runs on several nodes")
    if place is None:
        return
    if spec.plug_in and (place is RunsOn.ALL_SLOTS or spec.merged is Merged.SPECIAL):
        raise ValueError(f"{spec.name}: ALL_SLOTS and SPECIAL are not for plug-ins")
    routed = (RunsOn.ANY_SHARD, RunsOn.ONLY_SHARD, RunsOn.ALL_SLOTS, RunsOn.ALL_SHARDS)
    if spec.is_write and not (place in routed or place.is_refused):
        raise ValueError(f"{spec.name}: a write needs ANY_SHARD, ONLY_SHARD or ALL_SHARDS")


def _release_name(old: CommandSpec) -> None:
    """Let a plug-in replace a built-in command that allows it. Raises ValueError for any other duplicate.

    The array commands go together. Otherwise an AOF would rebuild an array with the plug-in's ARMSET.
    """
    if _is_for_arrays(old):
        for name in [name for name, spec in COMMANDS.items() if _is_for_arrays(spec)]:
            del COMMANDS[name]
    elif not (is_from(old, _BUILT_IN_MODULES) or (old.name in _LATER_COMMANDS and is_from(old, "shoal"))):
        raise ValueError(f"the command {old.name} is declared twice")


def _is_for_arrays(spec: CommandSpec) -> bool:
    return spec.group == "array" and is_from(spec, "shoal")


def describe_plug_in(package: str, *, name: str, version: int) -> None:
    """Set what MODULE LIST reports for a module or package. Call it with `__name__`, before any command."""
    PLUG_IN_NAMES[package] = name
    PLUG_IN_VERSIONS[name] = version
    PLUG_INS[name] = _file_of(package)


def plug_in_name(spec: CommandSpec) -> str | None:
    """The name under which MODULE LIST has the command's plug-in, or None if it has none."""
    described = (name for package, name in PLUG_IN_NAMES.items() if is_from(spec, package))
    return next(described, spec.plug_in)


def is_from(spec: CommandSpec, package: str) -> bool:
    """Whether the command's code is in this package or module."""
    return f"{getattr(spec.handler, '__module__', '')}.".startswith(f"{package}.")


def _file_of(module: str) -> str:
    return getattr(sys.modules.get(module), "__file__", None) or ""


def with_opt_in_commands() -> dict[bytes, CommandSpec]:
    """Return the commands of a node that emulates another server. A plug-in's command keeps its name."""
    return COMMANDS | {name: spec for name, spec in OPT_IN_COMMANDS.items() if name not in COMMANDS}


def find(words: list[bytes]) -> CommandSpec | None:
    """Return the declaration of the command or subcommand that these arguments start with."""
    spec = COMMANDS.get(words[0].lower())
    if spec is not None and spec.subcommands and len(words) > 1:
        return spec.subcommands.get(words[1].lower())
    return spec
