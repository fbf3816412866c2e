"""The summaries in COMMAND DOCS and HELP follow one pattern."""

import re

from shoal.node import builtin_commands
from shoal.node.commands.registry import COMMANDS

MAX_LENGTH = 90
CONTAINER_PREFIX = "Groups the subcommands that "
SENTENCE = re.compile(r"[A-Z][a-z]+s,? (?:[^.]|\.\w)+\.")
SYNONYMS_OF_RETURNS = {"Answers", "Gets", "Lists", "Replies", "Reports", "Shows", "Tells"}

builtin_commands.load()
SPECS = [
    spec
    for command in COMMANDS.values()
    for spec in (command, *command.subcommands.values())
    if spec.plug_in is None
]


def test_a_summary_is_one_sentence_that_starts_with_a_verb():
    assert {"GET", "CONFIG", "CONFIG|GET"} <= {spec.name for spec in SPECS}
    assert [spec.name for spec in SPECS if not SENTENCE.fullmatch(spec.summary)] == []


def test_a_summary_is_short():
    assert [spec.name for spec in SPECS if len(spec.summary) > MAX_LENGTH] == []


def test_the_verb_for_a_result_is_returns():
    assert [spec.name for spec in SPECS if spec.summary.split()[0] in SYNONYMS_OF_RETURNS] == []


def test_a_container_says_that_it_groups_subcommands():
    containers = [spec for spec in SPECS if spec.handler is None]
    assert [spec.name for spec in containers if not spec.summary.startswith(CONTAINER_PREFIX)] == []
