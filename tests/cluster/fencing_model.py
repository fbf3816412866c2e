"""Tries every order of events in one durable shard with N = 1. See docs/internals/fencing.md.

A node that takes no step is down or cut off, and a leader may take any node for failed. An addition to the
record is one step, and acting on the reply is another. There is one write, at any moment.
The model assumes three things of gossip. A replica knows the nodes that its primary knew when it last synced.
Only the latest leader has a node with data forgotten. A released replica joins no earlier leader.
"""

from __future__ import annotations

import operator
from collections import deque
from collections.abc import Iterator
from functools import cache
from itertools import combinations
from typing import NamedTuple

from shoal.cluster.state.fencing_table import ShardEntry
from shoal.cluster.state.markers import Members

COPIES, NOBODY = 2, frozenset()


class Data(NamedTuple):
    """A dataset with its last marker. Nodes and terms are numbers."""

    position: tuple[int, int] = (0, 0)
    members: tuple[Members, ...] = ()
    has_write: bool = False

    @property
    def ids(self) -> frozenset[int]:
        return self.members[0].ids | self.members[-1].ids if self.members else NOBODY


class Node(NamedTuple):
    """It is complete if it has data. A restart clears all but the first three fields."""

    data: Data = Data()
    promised: int = 0
    knows: frozenset[int] = NOBODY
    role: str = "replica"
    entry: ShardEntry | None = None
    """For a candidate, the keepers' reply. For a leader, the first marker with its term and members."""
    holders: frozenset[int] = NOBODY
    recorded: ShardEntry | None = None


class Budget(NamedTuple):
    """How many more times each may happen. A change of the members takes two markers."""

    terms: int
    markers: int
    lost_disks: int = 0
    removals: int = 0

    def covers(self, other: Budget) -> bool:
        return all(map(operator.ge, self, other))


@cache
def budget_after(budget: Budget, name: str) -> Budget:
    return budget._replace(**{name: getattr(budget, name) - 1})


class World(NamedTuple):
    nodes: tuple[Node, ...]
    budget: Budget
    record: ShardEntry
    without: str
    """The rule that is off."""
    latest_term: int = 1
    confirmed_in: int = 0
    led_without: int = 0
    """The greatest term that began without the write."""

    def put(self, index: int, node: Node) -> World:
        return World((*self.nodes[:index], node, *self.nodes[index + 1 :]), *self[1:])

    def spend(self, name: str) -> World:
        return World(self.nodes, budget_after(self.budget, name), *self[2:])


Steps = Iterator[tuple[str, World]]
Visited = dict[tuple[object, ...], list[Budget]]
"""For each state apart from its budget, the budgets with which it was reached."""


@cache
def groups_with(me: int, nodes: frozenset[int]) -> list[frozenset[int]]:
    others = sorted(nodes - {me})
    return [frozenset((me, *rest)) for size in range(len(others) + 1) for rest in combinations(others, size)]


def smallest(groups: list[frozenset[int]]) -> list[frozenset[int]]:
    return [group for group in groups if not any(other < group for other in groups)]


def steps(world: World) -> Steps:
    for me, node in enumerate(world.nodes):
        yield from election_steps(world, me, node)
        if node.role == "leader":
            yield from replication_steps(world, me, node)
            yield from member_steps(world, me, node)
        if world.budget.lost_disks and node.data.members:
            yield f"{me} loses its data", world.spend("lost_disks").put(me, Node(Data(), *node[1:3]))
        if world.budget.removals:
            yield from removal_steps(world, me, node)


def election_steps(world: World, me: int, node: Node) -> Steps:
    """As in terms.py. A node without an agreement still reads the record."""
    if world.budget.terms and node.knows:
        term = max(each.promised for each in world.nodes) + 1
        record = world.record if world.without == "agreed term" else world.record._replace(term=term)
        after = world.spend("terms")._replace(record=record)
        yield f"{me} proposes {term}", after.put(me, Node(node.data, term, node.knows, "candidate", record))
    term = node.promised
    if node.role == "candidate":
        willing = frozenset(
            index
            for index, each in enumerate(world.nodes)
            if each.knows and each.promised <= term and each.data.position <= node.data.position
        )
        for quorum in smallest([each for each in groups_with(me, willing) if is_quorum(world, node, each)]):
            after = world.put(me, Node(*node[:3], "winner"))
            for other in quorum - {me}:
                after = after.put(other, Node(world.nodes[other].data, term, world.nodes[other].knows))
            yield f"{me} wins with {set(quorum)}", after
    if node.role == "winner":
        led_without = max(world.led_without, 0 if node.data.has_write else term)
        after = world._replace(latest_term=max(world.latest_term, term), led_without=led_without)
        yield f"{me} leads", send(after, me, node.data.members or (Members(frozenset({me}), COPIES),))


def is_quorum(world: World, node: Node, group: frozenset[int]) -> bool:
    is_barred = node.data.position < node.entry.position and world.without != "bar"
    complete, members = {each for each in group if world.nodes[each].data.members}, node.data.members
    if members and not is_barred and all(each.is_takeover_quorum(complete) for each in members):
        return True
    recorded = node.entry.members if world.without != "recorded members" else NOBODY
    return recorded.union(*(world.nodes[each].knows for each in group)) <= group


def send(world: World, me: int, members: tuple[Members, ...]) -> World:
    node = world.nodes[me]
    data = Data((node.promised, node.data.position[1] + 1), members, node.data.has_write)
    entry = ShardEntry(node.promised, data.position, data.ids)
    return world.put(me, node._replace(data=data, role="leader", entry=entry, holders=frozenset({me})))


def sync(world: World, me: int, data: Data, replicas: frozenset[int]) -> World:
    node = world.nodes[me]
    node = node._replace(data=data, knows=node.knows | replicas, holders=node.holders | replicas)
    for other in replicas:
        world = world.put(other, Node(*node[:3]))
    return world.put(me, node)


def is_write_quorum(data: Data, holders: frozenset[int], in_shard: frozenset[int]) -> bool:
    return all(each.is_write_quorum(holders, in_shard) for each in data.members)


def replication_steps(world: World, me: int, node: Node) -> Steps:
    data, term = node.data, node.promised
    willing = frozenset(
        i for i, each in enumerate(world.nodes) if each.promised <= term and each.role != "gone"
    )
    for other in willing:
        if world.nodes[other].data != data:
            yield f"{other} copies {me}", sync(world, me, data, frozenset({other}))
    if not world.confirmed_in and len(data.members[-1].ids) >= COPIES:
        data = Data((term, data.position[1] + 1), data.members, has_write=True)
        quorums = [each for each in groups_with(me, willing) if is_write_quorum(data, each, data.ids)]
        for quorum in smallest(quorums):
            yield f"{set(quorum)} confirm", sync(world._replace(confirmed_in=term), me, data, quorum)


def member_steps(world: World, me: int, node: Node) -> Steps:
    """As in confirmations.py. Any replica may stand in, and the leader may want any members."""
    data, holders, is_recorded = node.data, node.holders, node.recorded == node.entry
    if not is_recorded and (len(holders) >= COPIES or is_write_quorum(data, holders, node.knows)):
        after = world._replace(record=world.record.merge(node.entry._replace(members=data.ids & node.knows)))
        if after.record.term == node.promised or world.without == "greatest term":
            after = after.put(me, node._replace(recorded=node.entry))
        yield f"{me} records its marker", after
    if not (world.budget.markers and (is_recorded or is_write_quorum(data, holders, data.ids))):
        return
    old, new, after = data.members[0], data.members[-1], world.spend("markers")
    holders &= node.knows
    drops_needed_copy = len(new.ids & holders) < COPIES and old.ids & holders - new.ids
    if len(data.members) == 1:
        for ids in groups_with(me, node.knows):
            if ids != old.ids and (len(ids) >= COPIES or ids == old.ids & node.knows):
                yield f"{me} wants {set(ids)}", send(after, me, (old, Members(ids, COPIES)))
    elif (
        new.is_write_quorum(holders, node.knows) and not drops_needed_copy
    ) or world.without == "new quorum":
        yield f"{me} ends the change", send(after, me, (new,))
    else:
        yield f"{me} undoes the change", send(after, me, (old,))


def removal_steps(world: World, me: int, node: Node) -> Steps:
    """As in detach.py. A node without data may also be forgotten, and is then gone for good."""
    leaders = (each for each in world.nodes if each.recorded and each is not node)
    left_in = {each.promised for each in leaders if me not in each.data.ids | each.recorded.members}
    has_left = node.promised in left_in and me not in node.data.ids
    record = world.record._replace(members=world.record.members - {me})
    after = world._replace(record=record).spend("removals")
    if node.role == "replica" and node.data.members and (has_left or world.without == "leaving first"):
        yield f"{me} deletes its copy", after.put(me, Node(promised=node.promised))
    if world.latest_term in left_in or not node.data.members:
        nodes = tuple(each._replace(knows=each.knows - {me}) for each in world.nodes)
        gone = Node(promised=node.promised, role="gone")
        if (nodes, record) != (world.nodes, world.record):
            yield (
                f"{me} is forgotten",
                after._replace(nodes=nodes).put(me, node if node.data.members else gone),
            )


def explore(members: int, spares: int, budget: Budget, without: str = "") -> tuple[list[str], int]:
    """The shortest story that loses the write, if any, and the number of states, apart from budgets."""
    assert budget.lost_disks < COPIES, "a write may be lost with all its copies"
    ids = frozenset(range(members))
    replica, entry = Node(Data((1, 1), (Members(ids, COPIES),)), 1, ids), ShardEntry(1, (1, 1), ids)
    nodes = Node(*replica[:3], "leader", entry, ids, entry), *[replica] * (members - 1), *[Node()] * spares
    queue = deque([(World(nodes, budget, entry, without), ())])
    visited: Visited = {}
    while queue:
        world, story = queue.popleft()
        for text, after in steps(world):
            if 0 < after.confirmed_in < after.led_without:
                return [*story, text], len(visited)
            if visit(after, visited):
                queue.append((after, (*story, text)))
    return [], len(visited)


def visit(world: World, visited: Visited) -> bool:
    """Record a state, and return whether it must be expanded.

    A budget only forbids steps. So a state leads nowhere new if it was reached with at least this budget.
    """
    budgets = visited.setdefault((world.nodes, *world[2:]), [])
    if world.budget in budgets or any(each.covers(world.budget) for each in budgets):
        return False
    budgets.append(world.budget)
    return True
