"""A plug-in that plants the bug which the variable PLANTED_BUG names."""

import os
from unittest.mock import patch

from shoal.node.runtime.process.memory import resident_bytes

TERMS = "shoal.cluster.durable.terms"
TERM_STATE = "shoal.cluster.state.term_state.TermState"
LEAKED = []


def leak_and_measure(_):
    LEAKED.append((b"x" * (8 << 20), [os.dup(0) for _ in range(30)]))
    return resident_bytes()


# `patch` fails if a name is gone, so a renamed function cannot leave the server intact.
PLANTED_BUGS = {
    "replies-do-not-wait": {
        "shoal.node.server.durable.durable_mode.DurableMode.sort_output": lambda *_: None,
    },
    "any-node-wins-a-term": {
        "shoal.cluster.durable.takeover_quorum.is_reached": lambda *_: True,
        f"{TERMS}.is_primary_behind": lambda *_: False,
        f"{TERM_STATE}.nodes_ahead": property(lambda _: []),
    },
    "a-restarted-node-is-complete": {f"{TERM_STATE}.is_complete": property(lambda _: True)},
    "info-leaks": {"shoal.node.runtime.host.RealHost.resident_bytes": leak_and_measure},
}

for name, replacement in PLANTED_BUGS[os.environ["PLANTED_BUG"]].items():
    patch(name, replacement).start()
