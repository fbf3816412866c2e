"""Objects to a test that disturbs one server while its application uses that of --shoal-env."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress

import pytest

from shoal.cli.embedded import Error
from shoal.cli.embedded.group import NodeGroup, processes_of

_OF_NODES = re.compile(
    r"cmdstat_(info|auth|hello|select|replconf|psync|shared-sync|(cluster|client)\b.*|.*\._.*)"
)


def count_commands(services: Iterable[NodeGroup]) -> int:
    """How many commands applications have sent. Nodes and their owner send others."""
    total = 0
    for process in (each for group in services for each in processes_of(group)):
        with suppress(Error):
            fields = process.info("INFO", "commandstats", "replication")
            for name, text in fields.items() if fields["role"] == "master" else ():
                if (calls := re.match(r"calls=(\d+)", text)) and not _OF_NODES.fullmatch(name):
                    total += int(calls[1])
    return total


def is_manipulated(group: NodeGroup) -> bool:
    return any(process.is_manipulated for process in processes_of(group))


def object_to(item: pytest.Item, fixture: str, group: NodeGroup, *, is_marked: bool) -> None:
    """Fail only if no client can have met the fault. Otherwise the test may use two servers on purpose."""
    cure = (
        "Its marker starts another server; put directives in shoal_config instead."
        if is_marked
        else f"Use --shoal-env=NAME={fixture}."
    )
    text = f"The test acts on {fixture}, but its application uses the server of --shoal-env or --shoal-port."
    if not any(process.is_address_known for process in processes_of(group)):
        pytest.fail(f"{text} {cure}", pytrace=False)
    item.warn(pytest.PytestWarning(f"{text} {cure}"))
