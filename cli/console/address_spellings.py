"""Lets every command name a node in the same ways: `7000`, `HOST:7000`, `-p 7000`, `--port 7000`, `-h HOST`.

A command declares one spelling: a positional argument with a `SeedAction`, or the options `--port` and
`--host`. The others are rewritten to it before argparse sees them. An option that a command declares keeps
its meaning, so `shoal dashboard --port` is the port of the page. Without a host name, `-h` asks for help.
"""

from __future__ import annotations

import re
from argparse import REMAINDER, Action, ArgumentParser, ArgumentTypeError
from collections.abc import Sequence

from shoal.cli.console.argument_values import OMITTED_SEED, SeedAction, one_server
from shoal.cli.console.repeated_options import command_parser
from shoal.cli.network.addresses import DEFAULT_PORT, LOCAL_HOST, Seeds, is_host, parse_address

ADDRESS = re.compile(r"\w+://.*|([^/]*[:,])?\d{1,5}")
_PARTS = {"-h": "host", "--host": "host", "-p": "port", "--port": "port"}
_GIVEN_TWICE = "the address is given twice; write either HOST:PORT, or -h HOST -p PORT"


def respell_address(command: ArgumentParser, args: Sequence[str]) -> list[str]:
    """Return a command's arguments, with the address written as the command declares it."""
    if _has_positional_address(command):
        return _as_positional(command, list(args))
    if "--port" in command._option_string_actions:
        return _as_options(command, list(args))
    return list(args)


def take_url(command: ArgumentParser, args: list[str]) -> Seeds | None:
    """Reduce a URL to its address, for a command that finds a local server by `--port`. Returns the URL."""
    if _positionals(command) or not command._option_string_actions.keys() >= {"--port", "--user"}:
        return None
    found = _positional_indexes(command, args)
    if not found or "://" not in args[found[0]]:
        return None
    try:
        url = one_server(args[found[0]])
    except ArgumentTypeError as problem:
        command.error(str(problem))
    args[found[0]] = str(url.addresses[0])
    return url


def option_names(command: ArgumentParser) -> list[str]:
    """All options that a command takes, including those that are rewritten."""
    return [*command._option_string_actions, *(_PARTS if _has_positional_address(command) else ())]


def _has_positional_address(command: ArgumentParser) -> bool:
    return any(isinstance(action, SeedAction) for action in _positionals(command))


def _as_positional(command: ArgumentParser, args: list[str]) -> list[str]:
    """Rewrite host and port options as the command's positional HOST:PORT."""
    own = command._option_string_actions.keys() - {"-h"}
    parts = _take_host_and_port(command, args, [name for name in _PARTS if name not in own])
    if not parts:
        return _mark_omitted_seed(command, args)
    address = f"{parts.get('host', LOCAL_HOST)}:{parts.get('port', DEFAULT_PORT)}"
    positionals = _positionals(command)
    found = _positional_indexes(command, args)
    others = sum(action.nargs != REMAINDER for action in positionals) - 1
    if any(ADDRESS.fullmatch(args[index]) for index in found[others:]):
        command.error(_GIVEN_TWICE)
    address_is_second = len(positionals) == 2 and positionals[1].dest == "seeds"
    if address_is_second and not found:  # as in `shoal why -p 7001`
        return [address, OMITTED_SEED, *args]
    at = 0
    if found and len(positionals) == 2:
        at = found[0] + 1 if address_is_second else found[0]
    return [*args[:at], address, *args[at:]]


def _as_options(command: ArgumentParser, args: list[str]) -> list[str]:
    """Rewrite a positional address, -h and -p as the command's --host and --port."""
    parts = _take_host_and_port(command, args, list(_PARTS))
    end = args.index("--") if "--" in args else len(args)
    found = _positional_indexes(command, args[:end])
    if found and ADDRESS.fullmatch(word := args[found[0]]):
        if "port" in parts or (":" in word and "host" in parts):
            command.error(_GIVEN_TWICE)
        if "," in word and "--nodes" in command._option_string_actions:
            return [f"--nodes={args.pop(found[0])}", *args]
        try:
            address = parse_address(args.pop(found[0]))
        except ValueError as problem:
            command.error(str(problem))
        parts["port"] = str(address.port)
        if ":" in word:
            parts["host"] = address.host
    if "--host" not in command._option_string_actions and parts.get("host") in (LOCAL_HOST, "localhost"):
        del parts["host"]
    return [*(f"--{name}={value}" for name, value in parts.items()), *args]


def _take_host_and_port(command: ArgumentParser, args: list[str], names: Sequence[str]) -> dict[str, str]:
    """Remove these options from `args`, and return the host and the port that they give."""
    has_remainder = any(action.nargs == REMAINDER for action in _positionals(command))
    parts: dict[str, str] = {}
    index = 0
    while index < len(args) and args[index] != "--":
        if has_remainder and not args[index].startswith("-"):
            break
        name, is_joined, value = args[index].partition("=")
        if not is_joined and index + 1 < len(args):
            value = args[index + 1]
        if name in names and _is_value_of(name, value):
            part = _PARTS[name]
            command_parser(command).refuse_another([f"--{part}"], parts.get(part, value), value)
            parts[part] = value
            del args[index : index + (1 if is_joined else 2)]
        elif name in names and name != "-h":
            command.error(f"argument {name}: expected one argument")
        else:
            index += 2 if _takes_value(command, args[index]) else 1
    return parts


def _is_value_of(name: str, value: str) -> bool:
    """Whether the word after an option is its value. `-h 7000` asks for help, since 7000 is no host."""
    if not value or value.startswith("-"):
        return False
    return name != "-h" or (is_host(value) and not value.isdecimal())


def _mark_omitted_seed(command: ArgumentParser, args: list[str]) -> list[str]:
    """Insert a placeholder if the seed is one of two positional arguments and was left out.

    An optional positional would not do: argparse skips it if an option stands between the two.
    """
    positionals = _positionals(command)
    if len(positionals) != 2:
        return args
    first, second = positionals
    if not (found := _positional_indexes(command, args)):
        return args if first.default is None else [first.default, OMITTED_SEED, *args]  # as in `shoal why`
    word = args[found[0]]
    if second.nargs == REMAINDER:
        is_omitted = word[:1].isalpha() and ":" not in word  # the name of a command
    else:
        is_omitted = len(found) == 1 and not (second.dest == "directory" and ADDRESS.fullmatch(word))
    at = found[0] if first.dest == "seeds" else found[0] + 1
    return [*args[:at], OMITTED_SEED, *args[at:]] if is_omitted else args


def _positionals(command: ArgumentParser) -> list[Action]:
    return [action for action in command._actions if not action.option_strings]


def _positional_indexes(command: ArgumentParser, args: Sequence[str]) -> list[int]:
    """Where the positional arguments are. Of a command to send, only the name counts."""
    pairs = enumerate(zip(["", *args], args, strict=False))
    found = [at for at, (before, arg) in pairs if not (arg.startswith("-") or _takes_value(command, before))]
    return found[:1] if any(action.nargs == REMAINDER for action in _positionals(command)) else found


def _takes_value(command: ArgumentParser, arg: str) -> bool:
    """Whether the argument is an option that takes a value, or an abbreviation of one."""
    options = {name: action.nargs != 0 for name, action in command._option_string_actions.items()}
    abbreviated = (value for name, value in options.items() if len(arg) > 2 and name.startswith(arg))
    return options.get(arg, any(abbreviated))
