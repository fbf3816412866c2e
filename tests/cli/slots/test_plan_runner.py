"""Resharding while another tool moves slots or a node is failed over."""

from __future__ import annotations

import contextlib
import io
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace

import pytest
import trio

from shoal.cli.errors import UnavailableError
from shoal.cli.main import main
from shoal.cli.migration.key_mover import Route
from shoal.cli.migration.other_tools import SlotGuard
from shoal.cli.migration.plan_runner import moves_left
from shoal.cli.migration.slot_mover import SlotMover
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.topology.views import LiveNode, Topology, parse_cluster_nodes
from shoal.cluster.plans import Move
from tests.cli.conftest import Nodes, Outcome, ask, client, eventually, node_id, shoal
from tests.cli.mock_server import mock_server, nodes_reply
from tests.cli.slots.failovers import port, shards, take_over
from tests.cli.slots.slot_keys import fill, keys_in_slots, read
from tests.cli.twins import nodes_text, own_line
from tests.processes.nodes import running_cluster, wait_for_replica
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]

__all__ = ["shards"]


Triggers = Mapping[str, Callable[[], None]]
"""Actions by line prefix. Each runs once, when the tool first prints such a line."""


class TriggeringOutput(io.StringIO):
    """An output stream that runs triggers."""

    def __init__(self, triggers: Triggers) -> None:
        super().__init__()
        self._triggers = dict(triggers)

    def write(self, text: str) -> int:
        written = super().write(text)
        for prefix in [prefix for prefix in self._triggers if text.startswith(prefix)]:
            self._triggers.pop(prefix)()
        return written


def shoal_while(triggers: Triggers, *arguments: object) -> Outcome:
    """Run `shoal` in this process, with triggers on its output."""
    out, err = TriggeringOutput(triggers), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        status = main(list(map(str, arguments)))
    return Outcome(status, out.getvalue(), err.getvalue())


def reshard(source: str, target: str) -> tuple[str, ...]:
    """Key by key, in batches of a fixed size. On a busy machine they would shrink to single keys."""
    return ("reshard", source, "--to", target, "--ranges", "0-5", "--yes", "--pipeline", "300")


def test_slots_taken_by_another_tool_are_skipped_and_reported(cluster: list[str]) -> None:
    source, target, other = cluster
    ids = {address: node_id(address) for address in cluster}
    keys = keys_in_slots(range(6), 5)
    fill(source, keys)

    def interfere() -> None:
        for slot in (2, 3):
            ask(other, "CLUSTER SETSLOT", slot, "IMPORTING", ids[source])
            ask(source, "CLUSTER SETSLOT", slot, "MIGRATING", ids[other])
        ask(source, "MIGRATE", "127.0.0.1", port(other), "", 0, 5000, "KEYS", *keys[15:20])
        for address in (other, source, target):
            ask(address, "CLUSTER SETSLOT", 3, "NODE", ids[other])

    done = shoal_while({"Moving 6 slots": interfere}, *reshard(source, target))
    assert done.status == 1, done
    assert "these were left to them: [2-3]" in done.out
    assert f"   {other} has [3]" in done.lines
    assert done.lines[-1].startswith("Moved 4 slots with 20 keys")
    assert "slots are left" not in done.err
    assert f"[2->-{ids[other]}]" in own_line(source), "the other tool's mark is as it was"
    assert "-<-" not in own_line(target)
    assert read(other, keys[15:20]) and read(source, keys[10:15])
    assert shoal("fix", source, "--yes").status == 0
    assert sum(ask(address, "DBSIZE") for address in cluster) == len(keys)


def test_a_resumed_reshard_leaves_a_slot_that_another_tool_has_opened_meanwhile(cluster: list[str]) -> None:
    source, target, other = cluster
    keys = keys_in_slots(range(6), 5)
    fill(source, keys)

    def interfere() -> None:
        ask(other, "CLUSTER SETSLOT", 2, "IMPORTING", node_id(source))
        ask(source, "CLUSTER SETSLOT", 2, "MIGRATING", node_id(other))
        ask(source, "MIGRATE", "127.0.0.1", port(other), "", 0, 5000, "KEYS", *keys[10:13])

    triggers = {"Moving 6": lambda: ask(target, "CLIENT KILL", "TYPE", "normal"), "[WARNING]": interfere}
    done = shoal_while(triggers, *reshard(source, target))
    assert "Going on as soon as" in done.out
    assert "these were left to them: [2]" in done.out
    assert f"[2->-{node_id(other)}]" in own_line(source)
    assert [ask(address, "DBSIZE") for address in cluster] == [2, 25, 3]


def test_a_mark_set_at_the_last_moment_is_never_overwritten(tmp_path, monkeypatch) -> None:
    """Until the mark was restored, clients would write to the wrong target."""
    call_many, targets = Client.call_many, []

    async def interfere(link, commands, **options):
        if ("EXEC",) not in commands or not any("MIGRATING" in command for command in commands):
            return await call_many(link, commands, **options)
        source.ask("CLUSTER", "SETSLOT", 2, "MIGRATING", other_id)
        replies = await call_many(link, commands, **options)
        targets.append(dict(parse_cluster_nodes(own_line(source.address))[0].migrating)[2])
        return replies

    with running_cluster(tmp_path) as (source, target, other):
        other_id = node_id(other.address)
        monkeypatch.setattr(Client, "call_many", interfere)
        done = shoal(*reshard(source.address, target.address))
        assert targets == [other_id]
        assert "these were left to them: [2]" in done.out
        assert done.lines[-1].startswith("Moved 5 slots")
        assert source.ask("CLUSTER", "SETSLOT", 2, "MIGRATING", other_id, "NX") == "OK"


def test_a_reassigned_slot_is_never_marked_on_the_target(cluster: list[str]) -> None:
    """Valkey 8 finishes the import of a slot that its source has given away."""
    source, target, other = cluster
    ask(target, "CONFIG SET", "slowlog-log-slower-than", 0)
    ask(target, "CONFIG SET", "slowlog-max-len", 10_000)

    def give_away() -> None:
        for address in (other, source, target):
            ask(address, "CLUSTER SETSLOT", 3, "NODE", node_id(other))

    done = shoal_while({"Moving 6 slots": give_away}, *reshard(source, target))
    assert done.status == 1, done
    received = [entry["command"].decode().upper().split() for entry in client(target).slowlog_get(10_000)]
    opened = {argv[2] for argv in received if argv[1:2] == ["SETSLOT"] and "IMPORTING" in argv}
    assert opened == {"0", "1", "2", "4", "5"}


def slots_of(address: str, viewer: str) -> tuple[tuple[int, int], ...]:
    """A node's slots in the view of another node."""
    wanted = node_id(address)
    return next(line.ranges for line in parse_cluster_nodes(nodes_text(viewer)) if line.id == wanted)


def fail_over(nodes: Nodes, shards: Sequence[str]) -> None:
    """Kill the first primary, and promote its replica once that knows the second primary's slots."""
    source, target, third, successor = shards[:4]
    nodes.kill(port(source))
    eventually(lambda: slots_of(target, target) == slots_of(target, successor), "the replica agrees")
    take_over(successor, [target, third])


def test_a_reshard_resumes_from_the_successor_of_its_source(shards: list[str], nodes: Nodes) -> None:
    source, target, third = shards[:3]
    keys = keys_in_slots(range(6), 600)
    fill(source, keys)
    wait_for_replica(port(source))
    for address in shards:
        ask(address, "ACL SETUSER", "mover", "on", ">secret", "~*", "+@all", "-info")
    login = ("--user", "mover", "-a", "secret")
    done = shoal_while({"Moved slot": lambda: fail_over(nodes, shards)}, *reshard(source, target), *login)
    assert done.status == 0, done
    assert "Going on as soon as all slots are served again." in done.out
    assert read(target, keys)
    assert shoal("check", third, "--search-multiple-owners").status == 0


@pytest.mark.parametrize("end", [0, 1], ids=["source", "target"])
def test_a_reshard_resumes_after_a_manual_failover(shards: list[str], end: int) -> None:
    source, target, third = shards[:3]
    keys = keys_in_slots(range(6), 600)
    fill(source, keys)
    wait_for_replica(port(source))
    leaving, successor = shards[end], shards[end + 3]

    def hand_over() -> None:
        eventually(lambda: slots_of(target, target) == slots_of(target, successor), "the replica agrees")
        ask(successor, "CLUSTER FAILOVER")
        eventually(lambda: "master" in own_line(successor), "the replica has taken over")
        eventually(lambda: "slave" in own_line(leaving), "the former primary follows")

    done = shoal_while({"Moved slot": hand_over}, *reshard(source, target))
    assert done.status == 0, done
    assert read(successor if end else target, keys)
    assert shoal("check", third, "--search-multiple-owners").status == 0


@pytest.mark.parametrize(
    ("end", "step"), [(0, "_mark_target"), (1, "_mark_source")], ids=["source", "target"]
)
def test_a_reshard_resumes_if_a_mark_would_name_a_replica(
    shards: list[str], monkeypatch: pytest.MonkeyPatch, end: int, step: str
) -> None:
    source, target, third = shards[:3]
    keys = keys_in_slots(range(6), 5)
    fill(source, keys)
    leaving, successor, other_end = shards[end], shards[end + 3], shards[1 - end]
    wait_for_replica(port(leaving))
    mark = getattr(SlotMover, step)

    def is_replica(address: str, viewer: str) -> bool:
        wanted = node_id(address)
        return any(line.id == wanted and line.primary_id for line in parse_cluster_nodes(nodes_text(viewer)))

    async def fail_over_first(mover: SlotMover, route: Route, slots: Sequence[int]):
        monkeypatch.undo()
        ask(successor, "CLUSTER FAILOVER")
        eventually(lambda: is_replica(leaving, other_end), "the other end knows of the failover")
        return await mark(mover, route, slots)

    monkeypatch.setattr(SlotMover, step, fail_over_first)
    done = shoal(*reshard(source, target))
    assert done.status == 0, done
    assert "Going on as soon as all slots are served again." in done.out
    assert read(successor if end else target, keys)
    assert shoal("check", third, "--search-multiple-owners").status == 0


def test_a_reshard_resumes_when_the_target_knows_no_owner_of_an_open_slot(shards: list[str]) -> None:
    source, target, third, successor = shards[:4]
    keys = keys_in_slots(range(6), 5)
    fill(source, keys)

    def hand_over() -> None:
        ask(target, "CLUSTER SETSLOT", 0, "IMPORTING", node_id(source))
        ask(successor, "CLUSTER FAILOVER")
        eventually(lambda: "slave" in own_line(source), "the former primary follows")
        eventually(lambda: not slots_of(source, target), "the target knows that")

    done = shoal_while({"Moving 6 slots": hand_over}, *reshard(source, target))
    assert done.status == 0, done
    assert read(target, keys)
    assert shoal("check", third, "--search-multiple-owners").status == 0


@pytest.mark.parametrize("may_count", [True, False])
def test_a_reshard_that_missed_the_end_of_a_move_reports_all_keys_or_no_number(
    cluster: list[str], monkeypatch: pytest.MonkeyPatch, may_count: bool
) -> None:
    source, target, _ = cluster
    fill(source, keys_in_slots(range(6), 5))
    execute = SlotMover.execute

    async def move_unobserved(mover: SlotMover, moves: Sequence[Move]) -> None:
        monkeypatch.undo()
        await execute(mover, moves)
        mover.remaining[moves[0].target].update(moves[0].slots)
        mover.slots_moved = mover.keys_moved = 0
        if not may_count:
            ask(target, "ACL SETUSER", "default", "-cluster|countkeysinslot")
        raise UnavailableError("the nodes restart")

    monkeypatch.setattr(SlotMover, "execute", move_unobserved)
    done = shoal(*reshard(source, target))
    assert done.lines[-1].startswith(f"[OK] Moved 6 slots {'with 30 keys ' if may_count else ''}in "), done


def test_a_reshard_that_resumes_closes_the_slots_that_only_the_target_was_given(
    cluster: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """An error on one of the tool's connections cancels the work on the other, at any step."""
    source, target, third = cluster
    keys = keys_in_slots(range(6), 5)
    fill(source, keys)

    async def assign_half(mover: SlotMover, route: Route, slots: Sequence[int]) -> None:
        monkeypatch.undo()
        await route.target.call("CLUSTER", "SETSLOT", slots[0], "NODE", route.target_id)
        raise UnavailableError("a node is away")

    monkeypatch.setattr(SlotMover, "_assign", assign_half)
    done = shoal(*reshard(source, target))
    assert done.status == 0, done
    assert read(target, keys) and "->-" not in own_line(source)
    assert shoal("check", third).status == 0


def test_a_reshard_resumes_while_its_seed_is_loading(shards: list[str], nodes: Nodes) -> None:
    source, target = shards[:2]
    keys = keys_in_slots(range(6), 600)
    fill(source, keys)
    wait_for_replica(port(source))
    with ExitStack() as restarted:

        def restart_the_source() -> None:
            fail_over(nodes, shards)
            answer = b"-LOADING Redis is loading the dataset in memory\r\n"
            restarted.enter_context(mock_server(answer, port=port(source)))

        done = shoal_while({"Moved slot": restart_the_source}, *reshard(source, target))
    assert done.status == 0, done
    assert read(target, keys)


def test_slots_taken_by_another_tool_stay_skipped_after_a_failover(shards: list[str], nodes: Nodes) -> None:
    source, target, third, successor = shards[:4]
    keys = keys_in_slots(range(6), 600)
    fill(source, keys)
    wait_for_replica(port(source))

    def take_the_first_slot() -> None:
        ask(third, "CLUSTER SETSLOT", 0, "IMPORTING", node_id(source))
        ask(source, "CLUSTER SETSLOT", 0, "MIGRATING", node_id(third))

    triggers = {"Moving 6 slots": take_the_first_slot, "Moved slot": lambda: fail_over(nodes, shards)}
    done = shoal_while(triggers, *reshard(source, target))
    assert done.status == 1, done
    assert "these were left to them: [0]" in done.out
    assert "-<-" not in own_line(target)
    assert read(successor, keys[:600]) and read(target, keys[600:])


@pytest.mark.parametrize(("flags", "is_taken"), [("master", True), ("master,fail", False), ("slave", False)])
def test_marks_that_follow_a_failover_are_not_blamed_on_another_tool(flags: str, is_taken: bool) -> None:
    lines = (
        f"{A} h:1@2 myself,master - 0 0 1 connected 0-9 [7->-{C}]",
        f"{B} h:2@3 {flags} - 0 0 2 connected",
        f"{C} h:3@4 master - 0 0 3 connected 10-19",
    )
    seen = tuple(parse_cluster_nodes("\n".join(lines)))
    planned = Topology(Address("h", 1), (LiveNode(replace(seen[0], migrating=()), Address("h", 1), 0, seen),))

    async def filter_ours(address: str) -> SlotGuard:
        host, _, port = address.rpartition(":")
        guard = SlotGuard(planned)
        async with connected(Address(host, int(port)), Credentials()) as source:
            assert (
                await guard.filter_ours(Route(A, B, source, source, source.address), [7], opened=True) == []
            )
        return guard

    with mock_server(nodes_reply(*lines)) as address:
        if is_taken:
            assert trio.run(filter_ours, address).taken == {7}
        else:
            with pytest.raises(UnavailableError):
                trio.run(filter_ours, address)


A, B, C, D = "a" * 40, "b" * 40, "c" * 40, "d" * 40


def view(*, seen_as_replica: str = "", **slots: str) -> Topology:
    """Build a topology from the slots that each primary claims. The others may take one for a replica."""
    nodes = []
    for name, owned in slots.items():
        text = f"{name * 40} h:1@2 myself,master - 0 0 1 connected {owned}"
        for peer in sorted(slots.keys() - {name}):
            role = "slave" if peer == seen_as_replica else "master"
            text += f"\n{peer * 40} h:1@2 {role} - 0 0 1 connected"
        lines = tuple(parse_cluster_nodes(text))
        nodes.append(LiveNode(lines[0], Address("h", 1), 0, lines))
    return Topology(Address("h", 1), tuple(nodes))


def test_remaining_moves_are_planned_between_the_successors() -> None:
    before = view(a="0-9", b="10-19", c="20-29")
    assert moves_left(before, view(d="0-9", b="10-19", c="20-29"), {B: {1, 2}}) == [Move(D, B, (1, 2))]
    assert moves_left(before, view(a="0-9", d="10-19", c="20-29"), {B: {1, 2}}) == [Move(A, D, (1, 2))]
    assert moves_left(before, view(a="1-9", b="0 10-19", c="20-29"), {B: {0, 1}}) == [Move(A, B, (1,))]


@pytest.mark.parametrize("end", ["a", "d"])
def test_no_moves_resume_while_one_end_takes_the_other_for_a_replica(end: str) -> None:
    before = view(a="0-9", b="10-19")
    assert moves_left(before, view(a="0-9", d="10-19", seen_as_replica=end), {B: {1}}) is None


def test_no_moves_resume_while_an_owner_or_a_successor_is_missing() -> None:
    before = view(a="0-9", b="10-19", c="", d="20-29")
    assert moves_left(before, view(b="10-19", d="20-29"), {B: {1}}) is None
    assert moves_left(before, view(a="0-9", b="10-19", d="20-29"), {C: {1}}) is None, "it never had slots"
