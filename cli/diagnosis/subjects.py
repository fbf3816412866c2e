"""What `shoal why` is asked about, and which findings and events concern it."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from shoal.cli.console.wording import count
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.rules import RESILIENCE_RULES, run_rules
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address, obvious_address
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.databases import DatabaseRow, database_rows
from shoal.cli.observe.wording import listing, slot_names
from shoal.cli.topology.databases import home_slot_ranges, name_databases
from shoal.cli.topology.single_shard import growth_facts
from shoal.cli.topology.views import LiveNode
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.cluster.state.history import Note

_MIN_ID_PREFIX = 8
_DATABASE = re.compile(r"db([0-9]{1,9})")
_STANDALONE = "Cluster mode is off, so there are no slots and no automatic failover."


@dataclass(frozen=True, slots=True)
class Subject:
    kind: str
    """One of cluster, node, slot, database and key."""
    facts: list[str]
    """Sentences that describe the subject, whether or not it has a problem."""
    nodes: frozenset[str]
    """The IDs of the nodes of its shard, or of all nodes."""
    slots: int
    notes: Sequence[str] = ()
    """The warnings about a set-up that may be intended, with their advice."""
    details: Sequence[str] = ()
    """Those of the `facts` that a terminal leaves out."""

    def is_affected(self, finding: Finding, poll: ClusterPoll) -> bool:
        """Whether a finding concerns this subject. While the cluster is down, its possible causes all do."""
        if finding.can_stop_cluster and not all(report.is_ok for report in poll.live.values()):
            return True
        return self._overlaps(finding.slots, has_node=not self.nodes.isdisjoint(finding.nodes))

    def appears_in(self, note: Note) -> bool:
        """Whether an event concerns this subject."""
        return self._overlaps(
            note.slots, has_node=note.node in self.nodes or any(map(note.text.count, self.nodes))
        )

    def _overlaps(self, slots: int, *, has_node: bool) -> bool:
        """Match by slot if both sides are about certain slots, and otherwise by node too."""
        if slots and self.kind in ("slot", "key", "database"):
            return bool(slots & self.slots)
        return has_node or bool(slots & self.slots) or self.kind == "cluster"


def find_subject(
    poll: ClusterPoll, text: str, kind: str | None, database: int = 0, seed: LiveNode | None = None
) -> Subject:
    """Resolve the argument of `shoal why`.

    Without a `kind`, it is the first that fits: the cluster, a node, a slot, a database or a key.
    """
    if poll.is_cluster and database >= poll.reference.node.databases:
        raise CliError(f"{poll.topology.seed} does not serve database {database}")
    is_number = text.isascii() and text.isdigit() and len(text) <= 5
    is_slot = poll.is_cluster and is_number and int(text) < SLOT_COUNT
    if kind is None and text == "cluster":
        return _cluster_subject(poll)
    if kind == "database" or (kind is None and _DATABASE.fullmatch(text) and poll.topology.whole_databases):
        return _database_subject(poll, text)
    matches = [member for member in poll.members.values() if _is_named(member, text)]
    if kind == "node" or (kind is None and (matches or obvious_address(text))):
        # In a container, a node announces another address than 127.0.0.1, and all nodes have the same port.
        if len(matches) != 1 and seed and seed.id in poll.members and _is_address(seed.address, text):
            matches = [poll.members[seed.id]]
        if len(matches) != 1:
            raise CliError(
                f"{text} does not name one node; give one of {listing(matches or poll.members.values())}, "
                "or add --as slot or --as key"
            )
        hint = [f"For slot {text}, add --as slot."] if is_slot and kind is None else []
        (member,) = matches
        facts = [_role(poll, member), *_database_facts(poll, among=member.slots), *hint]
        details = _database_details(poll, among=member.slots)
        return Subject("node", facts, _shard(poll, member), member.slots, details=details)
    if not poll.is_cluster:
        if kind == "slot":
            raise CliError(f"{poll.topology.seed} is not in cluster mode, so it has no slots")
        return Subject("key", [f"All keys belong to {listing(poll.primaries)}."], frozenset(poll.members), 0)
    if kind == "slot" and not is_slot:
        raise CliError(f"{text!r} is not a slot; give a number from 0 to {SLOT_COUNT - 1}")
    if is_slot and kind != "key":
        return _slot_subject(poll, "slot", int(text), [])
    return _key_subject(poll, text, database)


def names_unlisted_node(poll: ClusterPoll, text: str, kind: str | None) -> bool:
    """Whether `text` must mean a node, but is none of the names that the poll has for one."""
    means_node = kind == "node" or (kind is None and obvious_address(text) is not None)
    return means_node and not any(_is_named(member, text) for member in poll.members.values())


def _key_subject(poll: ClusterPoll, text: str, database: int) -> Subject:
    if database in poll.topology.whole_databases:
        subject = _database_subject(poll, str(database))
        return replace(
            subject, kind="key", facts=[f'The key "{text}" lives with its database.', *subject.facts]
        )
    slot = key_slot(os.fsencode(text))
    where = " In database 0, that decides its shard." if poll.topology.whole_databases else ""
    return _slot_subject(poll, "key", slot, [f'The key "{text}" belongs to slot {slot}.{where}'])


def _cluster_subject(poll: ClusterPoll) -> Subject:
    answers = f"{len(poll.live)} of {len(poll.members)} nodes answer."
    answers = "The node answers." if len(poll.members) == len(poll.live) == 1 else answers
    facts = [*_single_shard_facts(poll), *_database_facts(poll)] if poll.is_cluster else [_STANDALONE]
    notes = [str(each) for each in run_rules(poll, RESILIENCE_RULES) if each.may_be_intended]
    details = _database_details(poll) if poll.is_cluster else []
    return Subject("cluster", [answers, *facts], frozenset(poll.members), ALL_SLOTS, notes, details)


def _database_facts(poll: ClusterPoll, among: int = ALL_SLOTS) -> list[str]:
    """A line for each database that may have keys, and one for the empty ones of each primary."""
    used = [_place_of(row) for row in database_rows(poll) if among >> row.slot & 1 and row.keys != 0]
    return used + _empty_databases(poll, among)


def _database_details(poll: ClusterPoll, among: int = ALL_SLOTS) -> list[str]:
    """The lines about databases without known keys. In an outage, they would push the remedy away."""
    unknown = [_place_of(row) for row in database_rows(poll) if row.keys is None]
    return unknown + _empty_databases(poll, among)


def _empty_databases(poll: ClusterPoll, among: int = ALL_SLOTS) -> list[str]:
    empty: dict[str | None, list[int]] = {}
    for row in database_rows(poll):
        if among >> row.slot & 1 and row.keys == 0:
            empty.setdefault(row.node, []).append(row.number)
    return [f"{node} has the empty {name_databases(numbers)}." for node, numbers in empty.items()]


def _place_of(row: DatabaseRow) -> str:
    if row.node is None:
        return f"Database {row.number} has no primary, because slot {row.slot} has no owner."
    keys = "" if row.keys is None else f" It has {count(row.keys, 'key')}."
    return f"Database {row.number} lives on {row.node}, with slot {row.slot}.{keys}"


def _database_subject(poll: ClusterPoll, text: str) -> Subject:
    """Describe a database, given as "3" or "db3". One above 0 lives on the owner of its home slot."""
    if not (found := _DATABASE.fullmatch(text) or _DATABASE.fullmatch(f"db{text}")):
        raise CliError(f"{text!r} is not a database; give its number")
    if int(found[1]) == 0 and poll.topology.whole_databases:
        spread = "Database 0 is spread over all shards. Each key lives with its own slot."
        return replace(_cluster_subject(poll), facts=[spread])
    ((slot, _),) = home_slot_ranges(poll.topology, [int(found[1])])
    (row,) = (row for row in database_rows(poll) if row.slot == slot)
    owner = poll.owner_of(slot)
    facts = [_place_of(row), *([_role(poll, owner)] if owner else []), *_migrations_of(poll, slot)]
    return Subject("database", facts, _shard(poll, owner) if owner else frozenset(), 1 << slot)


def _single_shard_facts(poll: ClusterPoll) -> list[str]:
    view = poll.topology
    if view.single_shard is None:
        return []
    summary = (
        f"This is a single shard. Sentinel clients know its primary as {view.single_shard.sentinel_name}."
    )
    return [summary, *growth_facts(view)]


def _is_named(member: Member, text: str) -> bool:
    """Whether `text` is a node's address, its port or a prefix of its ID."""
    addresses = [
        member.announced,
        *member.entry.listed_addresses,
        *([member.report.node.address] if member.report else []),
    ]
    is_prefix = len(text) >= _MIN_ID_PREFIX and text.isalnum() and member.id.startswith(text.lower())
    return (
        is_prefix or member.entry.has_name(text) or any(_is_address(address, text) for address in addresses)
    )


def _is_address(address: Address, text: str) -> bool:
    return text in (str(address), str(address.port)) or obvious_address(text) == address


def _shard(poll: ClusterPoll, member: Member) -> frozenset[str]:
    return frozenset(other.id for other in poll.members.values() if other.shard == member.shard)


def _role(poll: ClusterPoll, member: Member) -> str:
    """Describe a node's role, slots and replicas."""
    if member.entry.primary_id:
        return f"{member} is a replica of {poll.with_addresses(member.entry.primary_id)}."
    if poll.role_of(member) == "witness":
        return f"{member} is a witness. It votes, and holds no data."
    if poll.is_cluster and not member.slots:
        return f"{member} is a primary without slots."
    replicas = listing(poll.replicas_of(member))
    backup = f"It is replicated by {replicas}." if replicas else "It has no replica."
    role = f"the primary of {slot_names(member.slots)}" if poll.is_cluster else "a standalone primary"
    return f"{member} is {role}. {backup}"


def _slot_subject(poll: ClusterPoll, kind: str, slot: int, facts: list[str]) -> Subject:
    owner = poll.owner_of(slot)
    if owner is None:
        return Subject(kind, [*facts, f"Slot {slot} has no owner."], frozenset(), 1 << slot)
    others = (
        f"Other nodes redirect clients with MOVED {slot} {owner.announced}. A cluster client follows that."
    )
    if poll.topology.single_shard is not None:
        others = "Its replicas serve reads, and answer writes with READONLY."
    facts = [*facts, f"Slot {slot} is owned by {owner}.", others]
    if target := dict(owner.entry.migrating).get(slot):
        facts.append(poll.with_addresses(f"The owner redirects with ASK to {target} for keys that it lacks."))
    facts += [f"It is the home of database {row.number}." for row in database_rows(poll) if row.slot == slot]
    return Subject(kind, [*facts, *_migrations_of(poll, slot)], _shard(poll, owner), 1 << slot)


def _migrations_of(poll: ClusterPoll, slot: int) -> list[str]:
    jobs = (job for job in poll.migrations if job.slots >> slot & 1)
    return [poll.with_addresses(f"The slot is moving to {job.target} ({job.state}).") for job in jobs]
