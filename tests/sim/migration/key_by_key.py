"""Moves a slot with CLUSTER SETSLOT."""


def move_empty_slot_by_key(cluster, slot, source, target):
    """Send the commands of redis-cli's reshard. A target that has the greatest epoch keeps it."""
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    for node in (target, source):
        cluster.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)
    cluster.run(500)
