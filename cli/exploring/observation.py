"""Has the nodes of this program record one run, and inject its fault."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.faults import on_all_nodes
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.rules import Rule
from shoal.cli.exploring.runs import Injection, Observation
from shoal.cli.exploring.saved_keys import read_ttls


@contextmanager
def observing(
    injection: Injection | None, *, with_ttls: bool = True, with_clients: bool = False
) -> Iterator[Observation]:
    """Give an observation that is complete when the block ends. Each optional part queries every node."""
    observation = Observation()
    with ExitStack() as files:
        recorder = files.enter_context(closing(Rule(None, "record")))
        faults = [] if injection is None else [files.enter_context(closing(_rule_for(injection)))]
        try:
            with on_all_nodes(recorder, *faults):
                yield observation
        finally:
            paths = ["", *(fault.path for fault in faults)]
            observation.commands = [each for each in recorder.read() if each.fault in paths]
            if observation.commands and with_ttls:
                observation.has_ttl = read_ttls()
            if observation.commands and with_clients:
                observation.open_clients = open_clients()


def _rule_for(injection: Injection) -> Rule:
    rule = Rule(None, injection.kind, exposed_to=injection.kind, skip=injection.number - 1, count=1)
    rule.message.update(injection.options)
    rule.message.update(injection.selector or {})
    return rule


def open_clients(*filters: str) -> list[str]:
    """List the ID and address of each connection to any node. The filters are those of CLIENT LIST."""
    clients = []
    for process in list(NodeProcess.instances):
        with suppress(Error):
            clients += re.findall(
                r"^id=\d+ addr=\S+", process.call("CLIENT", "LIST", *filters).text, re.MULTILINE
            )
    return clients
