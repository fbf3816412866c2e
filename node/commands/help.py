"""HELP of every container, rendered from the declarations of its subcommands."""

from __future__ import annotations

from shoal.node.commands.call import Call
from shoal.node.commands.registry import COMMANDS, command
from shoal.node.commands.spec import Arg, Flag, RunsOn, documented
from shoal.node.resp.replies import Reply, Status


def help_command(container: str, *, since: str, acl: frozenset[str] | set[str] = frozenset()) -> None:
    """Add a HELP subcommand to an existing container."""
    parent = COMMANDS[container.lower().encode()]

    @command(
        f"{container}|HELP",
        arity=2,
        flags=Flag.LOADING | Flag.STALE,
        group=parent.group,
        since=since,
        complexity="O(1)",
        summary="Returns the syntax and summary of each subcommand.",
        acl=acl,
        runs_on=parent.runs_on or RunsOn.ANY_NODE,  # where the proxy for plain clients runs it
        origin=parent.origin,
    )
    def show_help(call: Call) -> Reply:
        return _lines(container)


def _lines(container: str) -> Reply:
    """List each subcommand with its arguments, followed by its summary."""
    lines = [f"{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    subcommands = COMMANDS[container.lower().encode()].subcommands
    for child, spec in sorted(subcommands.items()):
        args = [child.decode().upper(), *map(spell, documented(spec.arguments))]
        lines += [" ".join(args), f"    {spec.summary}"]
    return [Status(line.encode()) for line in lines]


def spell(argument: Arg) -> str:
    """An argument as usage lines show it: `[COUNT <count>]`, `<NX | XX>`, `<key> [<key> ...]`."""
    if argument.type == "pure-token":
        text = argument.token or argument.name.upper()
    elif argument.type == "oneof":
        text = " | ".join(map(spell, documented(argument.arguments)))
        text = text if argument.optional else f"<{text}>"
    elif argument.type == "block":
        text = " ".join(map(spell, documented(argument.arguments)))
    else:
        text = f"<{argument.name}>"
    if argument.token and argument.type != "pure-token":
        text = f"{argument.token} {text}"
    if argument.multiple:
        text = f"{text} [{text} ...]"
    return f"[{text}]" if argument.optional else text
