"""No command silently drops the first value of a repeated option, unless that is a setting."""

from __future__ import annotations

import argparse
from contextlib import suppress

import pytest

from shoal.cli.arguments import build_parser
from shoal.cli.console import repeated_options
from shoal.cli.running import parse_arguments

PARSER = build_parser()
OPTIONS = [
    (name, command, action)
    for name, command in PARSER._known.items()
    for action in command._actions
    if action.option_strings and action.nargs != 0 and name != "cli"
]


def parse(line):
    return parse_arguments(PARSER, line.split())


def give(command, action, *values):
    """Run an option's action once for each value, as argparse does after converting it."""
    options = argparse.Namespace(tls=False, database=None, **{action.dest: action.default})
    command.takes_last_values = False
    command._given.clear()
    for value in values:
        action(command, options, [value] if action.nargs == "+" else value, action.option_strings[0])
    return getattr(options, action.dest)


def test_each_option_adds_up_is_refused_or_is_a_listed_setting():
    settings = set()
    for name, command, action in OPTIONS:
        give(command, action, "7001", "7001")  # that is harmless
        with suppress(SystemExit):
            if give(command, action, "7001", "7002")[-2:] != ["7001", "7002"]:
                assert command.is_setting(action.option_strings), (name, action.option_strings)
                settings.update(action.option_strings)
    assert settings >= repeated_options._SETTINGS


@pytest.mark.parametrize(
    "line",
    [
        "reshard 7000 --to a --ranges 1-5 --ranges 9",
        "reshard 7000 --to a --slots 1 --from b --cluster-from c",
        "import 7000 --from 7001 --from redis://ada:secret@127.0.0.1:7002",
        "restore 7000 backup --from-database 1 --from-database 2",
        "down --port 7000 -p 8000",
        "info -h one -h other",
    ],
)
def test_a_second_thing_to_act_on_is_refused(line, capsys):
    with pytest.raises(SystemExit) as caught:
        parse(line)
    message = capsys.readouterr().err
    assert (caught.value.code, "is given twice" in message, "secret" in message) == (2, True, False)


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("reshard 7000 --timeout 5 --cluster-timeout 9", "timeout", 9),
        ("check 7000 -a preset --pass mine", "password", "mine"),
        ("run -a preset --password mine -- true", "password", "mine"),
        ("up --port 7000 -p 8000", "port", 8000),
        ("reshard 7000 --to a --to a", "to", "a"),
        ("cli -n 1 -n 2 --pattern a --pattern b", "database", 2),
        ("cli --cluster reshard 127.0.0.1:7000 --cluster-to a --cluster-to b", "to", "b"),
    ],
)
def test_settings_equal_values_and_the_options_of_redis_cli_take_the_last(line, name, value):
    assert getattr(parse(line), name) == value
