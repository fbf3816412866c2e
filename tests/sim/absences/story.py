"""The steps of scripted stories, in which either primary of a handoff, or both, go away."""

from __future__ import annotations

from shoal.cluster.slots import SLOT_COUNT
from tests.sim.absences.trial import KEY
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster


class Story:
    """Slots 0 and 1 move. `own_slots` counts the other slots of the source and of the target."""

    def __init__(self, seed, own_slots=(3, 3), *, replicas_migrate=False):
        self.cluster = cluster = Cluster(
            seed,
            (1, 1, 0, 0, 0),
            (2 + own_slots[0], own_slots[1], 1, 1, SLOT_COUNT - 4 - sum(own_slots)),
            appendonly=True,
            cluster_migration_barrier=9,
            cluster_require_full_coverage=False,
            cluster_allow_replica_migration=replicas_migrate,
        )
        self.source, self.next_source, self.target, self.next_target, self.third = cluster.nodes[:5]
        self._unreached = []
        """For each watched node, the actions whose stage has not come."""
        cluster.ask_all(self.source, [("SET", KEY, "old"), ("WAIT", 1, 0)])

    def interrupt(self, *faults, at="claimed", rival=None):
        """Run the first migration. `rival` takes an epoch at about the same time as the target."""
        actions = {at: faults}
        if rival is not None:
            bump = self.cluster.connect(rival).send
            actions["accepted"] = (lambda: bump(("CLUSTER", "BUMPEPOCH")), *actions.get("accepted", ()))
        self.watch(self.source if at == "given" else self.target, actions)
        self.move(self.source, self.target)

    def watch(self, node, actions):
        """Run the actions for each stage when the node reaches it."""

        def after_turn(node):
            for record in node.view.handoffs.values():
                has_claimed = not record.is_export and record.slots & node.view.myself.slot_bits
                for action in actions.pop("claimed" if has_claimed else record.stage.value, ()):
                    self.cluster.scheduler.after(0, action)

        node.after_turn = after_turn
        self._unreached.append(actions)

    def move(self, source, target, slots=(0, 1)):
        self.cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *slots, "NODE", target.id)
        self.wait()

    def move_and_write(self, source, target):
        self.move(source, target)
        self.cluster.ask(target, "SET", KEY, "new")

    def wait(self):
        self.cluster.run(4 * NODE_TIMEOUT_MS)

    def settled_value(self):
        assert not any(self._unreached), "a fault has not struck"
        self.wait()
        self.cluster.run_until(self.cluster.is_settled, "the records are gone", patience_ms=5000)
        return self.cluster.ask(self.cluster.owner_of(0), "GET", KEY)
