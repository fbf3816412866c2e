"""Objects to a test that disturbs one server while its application uses that of --shoal-env."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

import pytest

from shoal.cli.embedded.group import NodeGroup, processes_of


@contextmanager
def recording(services: Iterable[NodeGroup]) -> Iterator[list[list[tuple[str, ...]]]]:
    """The `record` of each. Its start does not count as a manipulation."""
    with ExitStack() as blocks:
        lists = []
        for group in services:
            was_manipulated = is_manipulated(group)
            lists.append(blocks.enter_context(group.record()))
            for process in processes_of(group):
                process.is_manipulated = was_manipulated
        yield lists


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
