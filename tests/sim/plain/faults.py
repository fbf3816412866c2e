"""The faults and the operator's commands of a trial. Each begins while the clients are busy."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from tests.sim.checkers.datasets import owns
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.network import Socket
from tests.sim.nodes.node import BUS_PORT, PORT, Ending, Node
from tests.sim.plain.actor import Place, Stage

BURST_MS = 40
OUTAGE_MS = 3 * NODE_TIMEOUT_MS
LONG_OUTAGE_MS = 8 * NODE_TIMEOUT_MS
"""An entry gives up before this ends."""


class Faults:
    """Each public method that takes a node is a kind of fault."""

    def __init__(self, stage: Stage, places: Sequence[Place]) -> None:
        self._stage, self._places = stage, places
        self._cluster, self._network, self._rng = stage.cluster, stage.cluster.network, stage.rng
        self._scheduled = 0
        self._stopping: set[Node] = set()
        self.may_cut_power = True
        """Durable mode survives the loss of one machine's unsynced data at a time."""

    @property
    def have_ended(self) -> bool:
        return not (self._scheduled or self._stopping)

    def later(self, delay_ms: int, action: Callable[[], object]) -> None:
        def act() -> None:
            self._scheduled -= 1
            action()

        self._scheduled += 1
        self._cluster.scheduler.after(delay_ms, act)

    def strike(self, fault: Callable[[Faults, Node], None], delay_ms: int) -> None:
        def hit() -> None:
            owners = [node for node in self._cluster.alive if owns(node, self._rng.choice(self._places).slot)]
            node = self._rng.choice((self._rng.random() < 0.6 and owners) or self._cluster.nodes)
            self._stage.note(f"fault: {fault.__name__} {node}")
            fault(self, node)

        self.later(delay_ms, partial(self._stage.burst, BURST_MS))
        self.later(delay_ms + self._rng.randrange(5, BURST_MS), hit)

    def _repair_later(self, repair: Callable[[], None], delay_ms: int = 0) -> None:
        usual_ms = self._rng.choice([20, 20, 300, 300, NODE_TIMEOUT_MS, OUTAGE_MS, OUTAGE_MS])
        delay_ms = delay_ms or (LONG_OUTAGE_MS if self._rng.random() < 0.03 else usual_ms)
        self.later(delay_ms, partial(self._stage.burst, BURST_MS))
        self.later(delay_ms + self._rng.randrange(BURST_MS), repair)

    def shard_of(self, node: Node) -> list[Node]:
        return next(shard for shard in self._cluster.shards if node in shard)

    # --- processes and machines --------------------------------------------------------------------

    def kill(self, node: Node, *, loses_power: bool = False, outage_ms: int = 0) -> None:
        if node.is_alive:
            node.kill(loses_power=loses_power)
            self._repair_later(node.start, outage_ms)

    def cut_power(self, node: Node) -> None:
        loses_power, self.may_cut_power = self.may_cut_power, False
        self.kill(node, loses_power=loses_power)

    def kill_within_a_turn(self, node: Node) -> None:
        def kill(node: Node, step: object) -> None:
            if self._rng.random() < 0.3:
                disarm()
                self.kill(node)

        def disarm() -> None:
            node.before_step = lambda node, step: None

        node.before_step = kill
        self.later(BURST_MS, disarm)

    def restart(self, node: Node) -> None:
        def ended(node: Node, ending: Ending) -> None:
            node.on_end = lambda node, ending: None
            self._stopping.remove(node)
            if ending is Ending.SHUTDOWN:
                self._repair_later(node.start)

        if node.is_responsive and node not in self._stopping:
            self._stopping.add(node)
            node.on_end = ended
            node.terminate()

    def pause(self, node: Node) -> None:
        if node.is_responsive:
            node.pause()
            self._repair_later(node.process.resume)

    def kill_ahead_of_replicas(self, node: Node, outage_ms: int = 0) -> None:
        def kill() -> None:
            self.kill(node, outage_ms=outage_ms)
            for socket in held:
                socket.reset()
            self._network.deliver_late(held)

        replicas = [each.host for each in self.shard_of(node) if each is not node]
        held = [each for each in self._network.sockets_of(node.host) if each.peer.host in replicas]
        held = [each for each in held if each.port == PORT]
        for socket in held:
            socket.is_late = True
        self._stage.burst(BURST_MS)
        self.later(2 * BURST_MS, kill)

    # --- the network -------------------------------------------------------------------------------

    def _cut(self, some: list[Node], others: list[Node], port: int | None, *, one_way: bool = False) -> None:
        hosts = [node.host for node in some], [node.host for node in others if node not in some]
        self._stage.note(f"cut {hosts}, port {port}, one way: {one_way}")
        self._repair_later(partial(self._network.heal, self._network.cut(*hosts, port, one_way=one_way)))

    def partition(self, node: Node) -> None:
        """A cut of the bus alone leaves an entry with old routes and working links."""
        rng, nodes = self._rng, self._cluster.nodes
        sides = [[node, *rng.sample(nodes, rng.randrange(3))], nodes]
        if rng.random() < 0.3:
            sides = [[node], [rng.choice(nodes)]]
        self._cut(*sides, rng.choice([None, None, PORT, BUS_PORT]), one_way=rng.random() < 0.2)

    def _break(self, sender: Socket) -> None:
        """Its last output may get lost with it."""
        sender.is_late = True
        self.later(self._rng.choice([0, 10, BURST_MS]), sender.reset)
        self.later(BURST_MS + 1, partial(self._network.deliver_late, [sender]))

    def break_links(self, node: Node) -> None:
        """Those from and to a node."""
        for socket in self._network.sockets_of(node.host):
            connection = socket.stream and node.process.runtime.reactor.connections.get(
                socket.stream.fileno()
            )
            session = connection and connection.session
            if session and (session.upstream is not None or session.is_link) and self._rng.random() < 0.5:
                self._break(socket)

    def break_clients(self, node: Node) -> None:
        for actor in self._stage.actors:
            if actor.is_connected and self._rng.random() < 0.4:
                self._break(actor.client.socket.peer)

    # --- the operator ------------------------------------------------------------------------------

    def _command(self, node: Node, *command: str | int) -> None:
        def finish(replies: list[object]) -> None:
            self._stage.note(f"operator to {node}: {command} -> {replies}")
            client.socket.close()

        client = self._cluster.connect(node)
        client.exchange([command], finish, timeout_ms=NODE_TIMEOUT_MS)
        self._stage.burst(5 * BURST_MS)
        self.later(5 * BURST_MS, lambda: None)

    def fail_over(self, node: Node) -> None:
        if replicas := [each for each in self.shard_of(node) if not each.server.is_primary]:
            self._command(self._rng.choice(replicas), "CLUSTER", "FAILOVER")

    def pause_clients(self, node: Node) -> None:
        self._command(node, "CLIENT", "PAUSE", NODE_TIMEOUT_MS, self._rng.choice(["WRITE", "ALL"]))

    def _targets_for(self, slot: int) -> list[Node]:
        primaries = [node for node in self._cluster.alive if node.view.myself.owns_slots]
        return [node for node in primaries if not owns(node, slot)]

    def move_atomically(self, node: Node) -> None:
        slot = self._rng.choice(self._places).slot
        if targets := self._targets_for(slot):
            self._command(self._rng.choice(targets), "CLUSTER", "MIGRATION", "IMPORT", slot, slot)

    def move_by_key(self, slot: int) -> None:
        """Returns when the slot has moved. It must not meet a failover: only `shoal fix` repairs that."""
        cluster, ask = self._cluster, self._cluster.ask
        if not (targets := self._targets_for(slot)):
            return
        source, target = cluster.owner_of(slot), self._rng.choice(targets)
        self._stage.note(f"operator: slot {slot} moves from {source} to {target}")
        ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
        while keys := sorted(ask(source, "CLUSTER", "GETKEYSINSLOT", slot, 1000)):
            self._stage.burst(2 * BURST_MS)
            batch = [key for key in keys if not key.endswith(":b")] or keys  # that splits each pair of lists
            ask(source, "MIGRATE", *target.address, "", 0, NODE_TIMEOUT_MS, "KEYS", *batch[-8:])
            cluster.run(BURST_MS)
        for node in (target, source):
            self._stage.burst(BURST_MS)
            ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)


PLANNED = (Faults.fail_over, Faults.move_atomically)
OF_CONNECTIONS = (Faults.break_links, Faults.break_links, Faults.break_clients)
OF_NODES = (
    *(Faults.kill, Faults.cut_power, Faults.kill_within_a_turn, Faults.restart, Faults.pause),
    *(Faults.kill_ahead_of_replicas, Faults.partition, Faults.partition),
)
