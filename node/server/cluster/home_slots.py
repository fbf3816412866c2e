"""Keeps a database above 0 with its home slot when an operator moves slots key by key.

With `cluster-whole-databases`, that one slot routes all keys of the database.

How it arises: tools move the keys that CLUSTER GETKEYSINSLOT lists, which are those of database 0.
Why it matters: the database would stay on a node that no longer serves it. Nor could it move in parts,
because its commands may use any of its keys.
The rule: a home slot opens or changes its owner in this way only while its database is empty. Routing then
refuses the database's commands until the slot is closed (`cluster/routing.py`).
"""

from __future__ import annotations

from shoal.cluster.events import SetSlotMigrating, SetSlotNode
from shoal.cluster.state.view import ClusterView
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.context import ServerContext


def check_no_database_stays(
    context: ServerContext, view: ClusterView, request: SetSlotMigrating | SetSlotNode
) -> None:
    """Raise CommandError if the request would give a home slot away without its database."""
    slot = request.slot
    if view.slot_owner[slot] is not view.myself or request.node == view.myself.id:
        return
    # The first is always database 0. The others have this slot as their home slot.
    for database in context.keyspace.moving_with(1 << slot)[1:]:
        # With `at-least-once-pops`, an unacknowledged pop may yet push its elements back.
        if len(database) or database.has_definitions or context.pops.in_database(database.index):
            raise CommandError(
                f"ERR Slot {slot} is the home slot of database {database.index}, which is not empty."
                " It can move only by atomic migration: use CLUSTER MIGRATESLOTS."
            )
