"""One run: complete nodes, clients, faults, an operator and the checkers.

The `Scheduler` orders all events, and every random choice derives from the run's seed.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from random import Random
from unittest.mock import patch

from shoal.cluster.effects import Effect, PersistConfig, ResetDataset, Send
from shoal.cluster.events import Event, Reset
from shoal.cluster.health import cluster_state
from shoal.cluster.membership import pong_times
from shoal.cluster.state.markers import Marker
from shoal.cluster.voters import compaction
from shoal.node.server.cluster.migrate import KeysInFlight
from shoal.node.server.durable.confirmations import Confirmations
from shoal.node.server.durable.held_replies import HeldReplies
from shoal.node.server.replication import primary_link
from shoal.node.server.replication.full_sync_receiver import FullSyncReceiver
from shoal.node.server.replication.marker_log import MarkerLog
from shoal.node.server.state.effects import MigrateKeys, RoleChanged
from tests.sim.actors.clients import BUSY_SLOTS, TAG_OF, Clients
from tests.sim.actors.faults import Faults
from tests.sim.actors.filler import FullNodes
from tests.sim.actors.loss_budget import LossBudget
from tests.sim.actors.operator import Operator
from tests.sim.actors.provider import Provider, layout_of
from tests.sim.actors.stories import Stories
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.checkers.availability import Availability, Copies
from tests.sim.checkers.confirmations import OnePrimaryConfirms
from tests.sim.checkers.convergence import check_structures, disagreements, unfinished, wrong_layout
from tests.sim.checkers.diagnosis import OutagesAreExplained
from tests.sim.checkers.elections import OneVotePerEpoch, OneWinnerPerEpoch
from tests.sim.checkers.epochs import EpochsNeverDecrease
from tests.sim.checkers.fast_failover import PrimariesWithAnAofAreAwaited
from tests.sim.checkers.jobs import JobsSurvive
from tests.sim.checkers.last_copies import LastCopiesSurvive
from tests.sim.checkers.lineage import CandidatesHaveTheData, Lineages, MigrationsFollowTheData
from tests.sim.checkers.manual_failover import ManualFailoverLosesNothing
from tests.sim.checkers.migrated_keys import MigratedKeysAreReplicated
from tests.sim.checkers.missed_migrations import MissedMigrations
from tests.sim.checkers.record_floor import FloorSparesOpenHandoffs
from tests.sim.checkers.redundancy import ConfirmedWritesKeepTheirCopies, ReplacementsComeFirst
from tests.sim.checkers.replicas import OpenSlotsSurviveFailovers, check_replicas
from tests.sim.checkers.reported_losses import LossesAreReported
from tests.sim.checkers.restarts import CompleteNodesForgetNothing, EmptyPrimariesWait, RestartsKeepData
from tests.sim.checkers.shared_names import SharedNames
from tests.sim.checkers.views import ViewsAreConsistent
from tests.sim.checkers.voters import MajoritiesOverlap, VotersForgetNothing, VotesFollowTheList, wrong_voters
from tests.sim.checkers.writes import WritesSurvive
from tests.sim.costs.meter import CostMeter
from tests.sim.harness.layout import write_nodes_conf
from tests.sim.harness.options import DISASTERS, GRAY_FAILURES, Options
from tests.sim.harness.shortcuts import shortcuts
from tests.sim.liveness.disasters import Disaster
from tests.sim.liveness.gray_failures import GrayFailure
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import BUS_PORT, Ending, Node
from tests.sim.nodes.process import running
from tests.sim.nodes.storage import File
from tests.sim.shared_state.sharing import FILE as SHARED_FILE

CONVERGE_BASE_MS = 20_000
CONVERGE_TIMEOUTS = 15
SLOTS_OF_SMALL_SHARD = 2
QUIET_MS = 3000


class World(Cluster):
    """`simulate` returns when the cluster has survived, and raises Violation if it has not."""

    def __init__(self, seed: int, options: Options) -> None:
        super().__init__(seed, replicas=(), **options.directives)
        self.options, self.has_faults = options, False
        self.network.max_delay_ms, self.network.encodes_bus = options.max_delay_ms, options.encodes_bus
        self.network.split_share, self.network.password = 0.05, options.directives.get("requirepass", "")
        self.machines: list[Node] = []
        """Unlike `nodes`, it keeps those that are gone for good."""
        self.by_host: dict[str, Node] = {}
        self.by_id: dict[str, Node] = {}
        self._known: dict[Node, set[str]] = {}
        self._forgotten: set[str] = set()
        self.faults = Faults(self, Random(f"{seed} faults"))
        self._liveness_rng = Random(f"{seed} liveness")
        self.witnesses, self.spare = [], None
        if options.layout:
            for _ in range(options.layout.nodes + options.spares):
                self.add_machine()
        else:
            self._prepare_cluster(options)
        self.full_nodes = FullNodes(self, Random(f"{seed} filler")) if options.is_full else None
        self.clients = Clients(self, Random(f"{seed} clients"))
        self.operator = (Provider if options.layout else Operator)(self, Random(f"{seed} operator"))
        self.lineages, self.loss_budget, self.writes = Lineages(self), LossBudget(self), WritesSurvive(self)
        self.stories = Stories(self, Random(f"{seed} stories"))
        self.copies, self.jobs, self.last_copies = Copies(self), JobsSurvive(self), LastCopiesSurvive(self)
        self.availability = Availability(self, self.copies)
        self._migrated_keys = MigratedKeysAreReplicated(self)
        self._meter = CostMeter(self, options.tick_ms)
        self._checkers: list[Checker] = [
            self.lineages,
            self.loss_budget,
            OneWinnerPerEpoch(self),
            OneVotePerEpoch(self),
            EpochsNeverDecrease(self),
            ManualFailoverLosesNothing(self),
            PrimariesWithAnAofAreAwaited(self),
            ViewsAreConsistent(self),
            MissedMigrations(self),
            CandidatesHaveTheData(self),
            MigrationsFollowTheData(self),
            OpenSlotsSurviveFailovers(self),
            RestartsKeepData(self),
            CompleteNodesForgetNothing(self),
            EmptyPrimariesWait(self),
            self._migrated_keys,
            self.writes,
            self.copies,
            self.jobs,
            OutagesAreExplained(self),
            LossesAreReported(self),
        ]
        if options.is_small:
            self._checkers += [MajoritiesOverlap(self), VotersForgetNothing(self), VotesFollowTheList(self)]
        if options.durable_replicas and options.counts_copies:
            self._checkers.append(ConfirmedWritesKeepTheirCopies(self))
        if options.layout:
            self._checkers += [ReplacementsComeFirst(self), FloorSparesOpenHandoffs(self)]
        self.shared = None
        if "cluster_shared_state" in options.directives:
            self.shared = SharedNames(self, Random(f"{seed} shared"))
            self._checkers.append(self.shared)
        self._turn_checks = [
            each.turned for each in self._checkers if type(each).turned is not Checker.turned
        ]
        self._bus_checkers = [each for each in self._checkers if type(each).sending is not Checker.sending]

    def _prepare_cluster(self, options: Options) -> None:
        self.shards = [
            [self.add_machine(f"10.0.{shard}.{member}") for member in range(1 + size)]
            for shard, size in enumerate(options.replicas)
        ]
        self.witnesses = [
            self.add_machine(f"10.0.8.{at}", cluster_witness=True) for at in range(options.witnesses)
        ]
        spare_directives = {} if options.spare_has_directive else {"cluster_replicas_vote": False}
        self.spare = self.add_machine("10.0.9.0", **spare_directives) if options.has_spare else None
        write_nodes_conf(
            [*self.shards, *([witness] for witness in self.witnesses)],
            BUSY_SLOTS[: SLOTS_OF_SMALL_SHARD * options.has_small_shard],
            self.rng,
            options.empty_shards + options.witnesses,
        )
        for node in self.nodes:
            if node is not self.spare:
                self.by_id |= {each.id: node for each in node.nodes_conf.load().nodes if each.ip == node.host}

    def add_machine(self, host: str = "", **directives: object) -> Node:
        if self.options.layout:
            directives["availability_zone"] = self.rng.choice("abc")
        node = Node(
            self.network, self.rng, host or self._new_host(), self.log, **self._directives | directives
        )
        node.clock_skew_ms = self.rng.randint(-self.options.clock_skew_ms, self.options.clock_skew_ms)
        node.on_start, node.on_end, node.before_step = self._started, self._ended, self._before_step
        node.after_turn, node.before_disk_change = self._turned, self.faults.before_disk_change
        self.by_host[node.host] = node
        self.nodes.append(node)
        self.machines.append(node)
        return node

    def _new_host(self) -> str:
        return f"10.1.0.{len(self.by_host)}"

    def move(self, node: Node, host: str = "") -> None:
        """Give a dead node this address, or an unused one."""
        node.host = host or self._new_host()
        self.by_host[node.host] = node

    def scrap(self, node: Node) -> None:
        """Take a machine away for good."""
        if node in self.nodes:
            self.faults.kept_down.add(node)
            if node.is_alive:
                node.kill()
            self.erase(node, keeps_identity=False)
            self.nodes.remove(node)

    def note(self, text: str) -> None:
        self.log.append(f"{self.scheduler.now} {text}")

    def repeat(self, rng: Random, mean_ms: int, action: Callable[[], None]) -> None:
        """Run an action at random intervals, until the faults end."""

        def act() -> None:
            if self.has_faults:
                action()
                self.repeat(rng, mean_ms, action)

        self.scheduler.after(1 + int(rng.expovariate(1 / mean_ms)), act)

    def source_of(self, node: Node) -> Node | None:
        """The node from which this one receives the replication stream, if its link is up."""
        link = node.server.replication.primary_link
        return self.by_host[link.host] if node.is_alive and link is not None and link.is_connected else None

    def erase(self, node: Node, *, keeps_identity: bool) -> None:
        """Delete the files of a dead node, perhaps except nodes.conf."""
        self.note(f"{node} loses its {'data files' if keeps_identity else 'folder'}")
        is_needed = self.shared is not None and not self.shared.are_equal()  # a majority may rest on it
        node.storage.erase(keep=[node.nodes_conf.NAME, *[SHARED_FILE] * is_needed] if keeps_identity else [])
        for checker in reversed(self._checkers):
            checker.erased(node, keeps_identity=keeps_identity)

    def restore(self, node: Node, files: dict[str, File]) -> None:
        """Put an earlier copy in the place of a dead node's folder."""
        self.erase(node, keeps_identity=True)
        node.storage.files = files | node.storage.files | {node.nodes_conf.NAME: files[node.nodes_conf.NAME]}
        node.storage.write_back()
        for checker in self._checkers:
            checker.restored(node)

    # --- the run -----------------------------------------------------------------------------------

    def simulate(self) -> None:
        with ExitStack() as patches:
            for owner, name, value in (*shortcuts(self.options.tick_ms), *self._observers()):
                patches.enter_context(patch.object(owner, name, value))
            if self.options.compacts_eagerly:
                patches.enter_context(patch.object(compaction, "MAX_MIGRATIONS", 0))
            if self.options.gossips_pong_times:
                patches.enter_context(patch.object(pong_times, "MIN_NODES", 0))
            with patch.object(cluster_state, "START_DELAY_MS", 0):  # no node has been replaced yet
                for node in self.nodes:
                    node.start()
            self.converge(self._problems)
            if self.full_nodes is not None:
                self._fill(self.full_nodes)
            self._run_with_faults()
            if self.options.leaves_nodes_down or self.alive != self.nodes:
                self.stories.judge()
            self.settle()
            if self.options.story:
                self.stories.tell(self.options.story)
                self.settle()
                self.last_copies.check()
            if self.options.lasting_fault in GRAY_FAILURES:
                GrayFailure(self, self._liveness_rng).run(self.options.lasting_fault)
                self.settle()
            self.writes.check_history(self.clients.finish())
            self.converge(lambda: list(unfinished(self)))
            self.jobs.check()
            check_replicas(self, all_types=True)
            check_structures(self.nodes)
            if self.shared is not None:
                self.shared.check()
            if self.shared is not None or self.options.layout:
                self._require_rest()
            if self.options.is_small:
                self.counts.update(
                    {
                        "seeds with one or two shards": len(self.options.replicas) < 3,
                        "seeds with a witness": len(self.witnesses),
                    }
                )
            self.counts["seeds with a single shard"] += self.options.is_single_shard
            if self.full_nodes is not None:
                self.counts.update({"seeds at maxmemory": 1, "evicted keys": self.full_nodes.evicted})
            if self.options.lasting_fault in DISASTERS:
                Disaster(self, self._liveness_rng).run(self.options.lasting_fault)

    def stop_checkers(self) -> None:
        """Stop informing the safety checkers, before an operator gives up data."""
        self._checkers = []
        self._turn_checks = []
        self._bus_checkers = []

    def _require_rest(self) -> None:
        """A quiet cluster takes no step for its layout, and stops exchanging records."""

        def list_activities() -> list[str]:
            sent.clear()
            self.run(QUIET_MS)
            return ["equal nodes still exchange entries"] * (b"SHARED-SYNC" in b"".join(sent))

        def list_steps() -> list[str]:
            first = len(self.log)
            self.run(QUIET_MS + self.options.node_timeout_ms)
            return self.steps(first)

        if self.options.layout and self._may_take_another_step():
            self.converge(list_steps)
        sent, lines, self.network.max_delay_ms = [], len(self.log), 3
        self.network.on_send = lambda socket, item: isinstance(item, bytes) and sent.append(item)
        self.converge(list_activities)
        if steps := self.steps(lines):
            raise Violation(f"a step in a quiet cluster: {steps[0]}")
        if self.options.layout:
            self.run_until(
                lambda: all(node.cluster.machine.is_quiescent for node in self.nodes), "the nodes rest"
            )

    def _may_take_another_step(self) -> bool:
        """The layout is met between the steps that spread a shard or the primaries over the zones."""
        if any(len(node.view.myself.replicas) > layout_of(node).replicas for node in self.alive):
            return True
        since_ms = self.scheduler.now - QUIET_MS - self.options.node_timeout_ms
        return any(int(line.split()[0]) > since_ms for line in self.steps())

    def _fill(self, full_nodes: FullNodes) -> None:
        for primary in self.nodes:
            if tags := [tag for slot, tag in TAG_OF.items() if self.owner_of(slot) is primary]:
                full_nodes.fill(primary, tags)
        self.converge(self._problems)
        self._turn_checks.append(full_nodes.check)

    def _run_with_faults(self) -> None:
        end_ms, self.has_faults = self.scheduler.now + self.options.duration_ms, True
        for part in (self.clients, self.faults, self.operator):
            part.begin()
        if self.options.leaves_nodes_down:
            self.scheduler.at(end_ms, self.stories.choose_losses)
        self.scheduler.at(end_ms, self.faults.end)
        while self.has_faults:
            self.scheduler.run_until(min(self.scheduler.now + self.options.node_timeout_ms, end_ms))
            check_replicas(self)
            for checker in self._checkers:
                checker.review()
            self.operator.sometimes_fix()

    def converge(self, list_problems: Callable[[], list[str]]) -> None:
        limit_ms = CONVERGE_BASE_MS + CONVERGE_TIMEOUTS * self.options.node_timeout_ms
        deadline_ms, pause_ms = self.scheduler.now + limit_ms, 20
        while problems := list_problems():
            if self.scheduler.now > deadline_ms:
                raise Violation(f"not converged after {limit_ms} ms without faults: {problems[0]}")
            self.run(pause_ms + self.network.delay_ms())
            pause_ms = min(2 * pause_ms, self.options.tick_ms)
        for checker in self._checkers:
            checker.converged()

    def settle(self) -> None:
        """Run until the cluster is healthy. The operator finishes what faults have interrupted."""
        self.converge(self._repair_and_list_problems)

    def _repair_and_list_problems(self) -> list[str]:
        """A good state counts only if it outlasts the packets in transit."""
        self.operator.tidy_up()
        if self.options.layout:  # no peer replaces its old link to a node that it has forgotten
            self.network.send_keepalives(BUS_PORT)
        if problems := self._problems():
            return problems
        self.run(self.options.tick_ms + 4 * self.options.max_delay_ms)
        return self._problems()

    def _problems(self) -> list[str]:
        members = self.operator.members
        problems = disagreements(members) or list(unfinished(self))
        if not problems and self.shared is not None and not self.shared.are_equal():
            return ["the shared state differs"]
        if self.options.layout:
            return problems or list(wrong_layout(members)) or wrong_voters(members)
        return problems or (wrong_voters(members) if self.options.is_small else [])

    # --- informing the checkers --------------------------------------------------------------------

    def report_lost_proxy(self, node: Node) -> None:
        for checker in self._checkers:
            checker.lost_proxy(node)

    def report_regained_proxy(self, node: Node) -> None:
        for checker in self._checkers:
            checker.regained_proxy(node)

    def _observers(self) -> list[tuple[object, str, object]]:
        install, connected = FullSyncReceiver.install, primary_link.PrimaryLink._connected
        opened = primary_link.PrimaryLink.opened
        sources: dict[Node, Node] = {}

        def observe_opened(link: primary_link.PrimaryLink) -> None:
            """Note the peer now, because its address may be reused while its snapshot is in transit."""
            sources[running.process.node] = self.by_host[link.host]
            opened(link)

        def observe_install(receiver: FullSyncReceiver) -> int:
            node = running.process.node
            for checker in self._checkers:
                checker.replacing_dataset(node, sources[node])
            return install(receiver)

        def observe_connected(link: primary_link.PrimaryLink) -> None:
            connected(link)
            self._forgotten.discard(running.process.node.id)
            for checker in reversed(self._checkers):  # `lineages` forgets the past last
                checker.synced(running.process.node, sources[running.process.node])

        return [
            (FullSyncReceiver, "install", observe_install),
            (primary_link.PrimaryLink, "opened", observe_opened),
            (primary_link.PrimaryLink, "_connected", observe_connected),
            *self._confirmation_observers(),
            *self._migrate_observers(),
        ]

    def _migrate_observers(self) -> list[tuple[object, str, object]]:
        begin = KeysInFlight.begin
        finish = KeysInFlight.finish

        def observe_begin(keys: KeysInFlight, request: MigrateKeys) -> None:
            self._migrated_keys.began(request)
            begin(keys, request)

        def observe_finish(
            keys: KeysInFlight, request: MigrateKeys, restored: list[bytes], error: str | None
        ) -> None:
            if self._migrated_keys in self._checkers:
                self._migrated_keys.finished(request, restored)
            finish(keys, request, restored, error)

        return [(KeysInFlight, "begin", observe_begin), (KeysInFlight, "finish", observe_finish)]

    def _confirmation_observers(self) -> list[tuple[object, str, object]]:
        checker, send, acknowledge = OnePrimaryConfirms(), MarkerLog.send, Confirmations.acknowledge
        disconnect = HeldReplies.disconnect

        def observe_send(markers: MarkerLog, marker: Marker) -> None:
            checker.sent(marker)
            send(markers, marker)

        def observe_acknowledge(confirmations: Confirmations, *acknowledgment: object) -> None:
            stream = confirmations._stream
            before = stream.confirmed_sequence
            acknowledge(confirmations, *acknowledgment)
            if stream.confirmed_sequence > before:
                checker.confirmed(running.process.node, confirmations._marker, stream.confirmed_sequence)

        def observe_disconnect(held: HeldReplies) -> int:
            if held.clients:
                self.jobs.dropping_clients(running.process.node)
            return disconnect(held)

        return [
            (MarkerLog, "send", observe_send),
            (Confirmations, "acknowledge", observe_acknowledge),
            (HeldReplies, "disconnect", observe_disconnect),
        ]

    def _started(self, node: Node) -> None:
        node.cluster.machine.step = partial(self._observe_step, node, node.cluster.machine.step)
        self.by_id[node.id], self._known[node] = node, set(node.view.nodes)
        if self.options.layout:
            self._look_up(node, node.process)
        for checker in self._checkers:
            checker.started(node)

    def _turned(self, node: Node) -> None:
        self._meter.turned(node)
        for check in self._turn_checks:
            check(node)

    def _ended(self, node: Node, ending: Ending) -> None:
        if node.server.cluster is not None:  # otherwise it has failed to start, and no checker has seen it
            for checker in self._checkers:
                checker.ended(node, ending)
        self.faults.restart_later(node)
        self.faults.deliver_late_packets(node)

    def _observe_step(
        self, node: Node, step: Callable[..., list[Effect]], event: Event, *times: int
    ) -> list[Effect]:
        primary = node.view.myself.primary
        effects = step(event, *times)
        if effects and PersistConfig in map(type, effects):
            is_reset = isinstance(event, Reset)
            empties = is_reset or ResetDataset in map(type, effects)
            is_promoted = primary is not None and node.view.myself.is_primary and not empties
            predecessor = self.by_id[primary.id] if is_promoted else None
            change = Step(node, event, predecessor, empties, self._find_forgotten(node, is_reset=is_reset))
            for checker in self._checkers:
                checker.stepped(change)
            if is_promoted and node.server.is_primary:  # it had no address to follow, so no RoleChanged comes
                for checker in self._checkers:
                    checker.promoted(node)
            if is_reset and self.options.layout:  # it has left
                self.scheduler.after(self.options.tick_ms, partial(self.scrap, node))
        return effects

    def _find_forgotten(self, node: Node, *, is_reset: bool) -> list[Node]:
        before, self._known[node] = self._known[node], set(node.view.nodes)
        ids = set() if is_reset else (before - self._known[node]) & self.by_id.keys()
        ids = {
            each for each in ids if each not in self._forgotten or self.source_of(self.by_id[each]) is node
        }
        self._forgotten |= ids
        return [self.by_id[each] for each in sorted(ids)]

    def _before_step(self, node: Node, step: object) -> None:
        self.faults.before_step(node)
        if not node.is_alive:
            return
        if type(step) is Send:
            for checker in self._bus_checkers:
                checker.sending(node, step.message)
        elif type(step) is RoleChanged:
            self._role_changed(node)

    def _role_changed(self, node: Node) -> None:
        for checker in self._checkers:
            checker.promoted(node) if node.server.is_primary else checker.demoted(node)
        self.faults.deliver_late_packets(node)
        if node.server.is_primary:
            self.counts["failovers"] += bool(node.view.myself.slot_count)
            self.clients.burst()
