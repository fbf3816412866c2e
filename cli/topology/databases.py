"""Databases above 0, which are not sharded. Each lives whole on the owner of its home slot. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.topology.views import LiveNode, SlotRange, Topology
from shoal.cluster.plans import Move
from shoal.cluster.slots import home_slot, slot_ranges

PLAIN_DIRECTIVES = {
    "cluster-whole-databases": "yes",
    "cluster-databases": "16",
    "cluster-shared-state": "yes",
    # Otherwise a shard that is down stops the databases of all others.
    "cluster-require-full-coverage": "no",
}
"""What every node of a new cluster for plain clients gets, besides its port."""
PLAIN_PORT = "cluster-plain-port"
PLAIN_TLS_PORT = "cluster-plain-tls-port"
FIRST_DATABASE = 1
"""The one that an application gets unless it asks for another."""


def default_database(view: Topology) -> int:
    """The database in the URL of a plain port. It is 0 only if the cluster has no other."""
    return FIRST_DATABASE if view.databases > FIRST_DATABASE else 0


def name_databases(numbers: Collection[int]) -> str:
    return f"database{'s' * (len(numbers) != 1)} {', '.join(map(str, sorted(numbers)))}"


def databases_in_slots(view: Topology, slots: Iterable[int]) -> dict[int, int]:
    """Map each whole database whose home is one of these slots to that slot."""
    wanted = set(slots)
    return {number: slot for number in view.whole_databases if (slot := home_slot(number)) in wanted}


def keys_by_home_slot(node: LiveNode) -> Counter[int]:
    """The keys that CLUSTER COUNTKEYSINSLOT leaves out, by the slot with which they move."""
    counts = Counter[int]()
    if node.has_whole_databases:
        for number, keys in node.other_databases.items():
            counts[home_slot(number)] += keys
    return counts


def moving_databases(view: Topology, moves: Iterable[Move]) -> Iterator[str]:
    """A sentence for each database with keys that these moves take along."""
    for move in moves:
        source = view.find(move.source)
        target = view.address_of(move.target)
        for number, slot in databases_in_slots(view, move.slots).items():
            if keys := source.other_databases.get(number):
                yield f"Database {number} ({count(keys, 'key')}) moves with slot {slot} to {target}."


def home_slot_ranges(view: Topology, numbers: Iterable[int]) -> list[SlotRange]:
    """The slots that move these databases. Raises CliError for one that is not a whole database."""
    if not view.whole_databases:
        raise CliError("this cluster has no whole databases; its nodes need cluster-whole-databases yes")
    slots = []
    for number in numbers:
        if number == 0:
            raise CliError("database 0 is spread over all shards, and moves slot by slot")
        if number not in view.whole_databases:
            raise CliError(f"there is no database {number}; the last one is {view.whole_databases[-1]}")
        slots.append(home_slot(number))
    return list(slot_ranges(sorted(set(slots))))
