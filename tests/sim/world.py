"""A simulated cluster: nodes, network, disks, faults, an operator and the checkers.

The `Scheduler` orders all events, and every random choice derives from the run's seed. The digest covers each
event, effect and packet, so equal digests mean identical runs.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from functools import partial
from hashlib import blake2b
from random import Random

from shoal.cluster.effects import Effect, LogLine
from shoal.cluster.events import Event, MessageReceived
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.messages import Message, NodeFlag
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slot_sets import bits_of, ranges_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.cluster.view import SavedConfig, SavedNode
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.checkers.convergence import disagreements, unfinished
from tests.sim.checkers.elections import OneVotePerEpoch, OneWinnerPerEpoch
from tests.sim.checkers.epochs import EpochsNeverDecrease
from tests.sim.checkers.lineage import CandidatesHaveTheData, MigrationsFollowTheData
from tests.sim.checkers.manual_failover import ManualFailoverLosesNothing
from tests.sim.checkers.views import ViewsAreConsistent
from tests.sim.checkers.writes import WritesSurvive
from tests.sim.clients import Clients
from tests.sim.data import Stream, Version
from tests.sim.faults import Faults
from tests.sim.network import Network
from tests.sim.operator import BLACKLIST_TTL_S, Operator
from tests.sim.options import Options, draw_options
from tests.sim.process import PORT, Process
from tests.sim.scheduler import Scheduler

BUSY_SLOTS = 24
CHECK_EVERY_MS = 250
CHECK_WRITES_EVERY_MS = 50
CONVERGE_BASE_MS = 20_000
CONVERGE_TIMEOUTS = 30
MAX_INITIAL_OFFSET = 1000
FIRST_NUMBER = 100
SLOTS_OF_SMALL_SHARD = 2
TRACE_LINES = 4000


class World:
    """One run. `run` returns when the cluster has survived, and raises Violation if it has not."""

    def __init__(self, seed: int, options: Options | None = None) -> None:
        self.seed = seed
        self.options = options or draw_options(seed)
        self.rng = Random(f"{seed} world")
        self.scheduler = Scheduler()
        self.network = Network(self.scheduler, Random(f"{seed} network"), self.options.latency_ms)
        self.tags = self.rng.sample(range(SLOT_COUNT), BUSY_SLOTS)
        """The hash tags of all keys."""
        self.busy_slots = sorted({key_slot(b"%d" % tag) for tag in self.tags})
        self.shards = _share_slots(self.options, self.busy_slots)
        self.writes = WritesSurvive(self)
        self.checkers: list[Checker] = [
            OneWinnerPerEpoch(),
            OneVotePerEpoch(),
            EpochsNeverDecrease(),
            ManualFailoverLosesNothing(),
            ViewsAreConsistent(),
            CandidatesHaveTheData(),
            MigrationsFollowTheData(),
            self.writes,
        ]
        self.chaos = True
        self.steps = 0
        self.lines: deque[str] = deque(maxlen=TRACE_LINES)
        self._digest = blake2b(digest_size=16)
        self._by_ip: dict[str | None, Process] = {}
        self.members = [
            self._make_process(number) for number in range(self.options.primaries + self.options.replicas)
        ]
        self.spare = self._make_process(len(self.members)) if self.options.spare else None
        self.clients = Clients(self, Random(f"{seed} clients"))
        self._format_disks()
        self.operator = Operator(self, Random(f"{seed} operator"))
        self.faults = Faults(self, Random(f"{seed} faults"))

    @property
    def processes(self) -> list[Process]:
        return self.network.processes

    @property
    def digest(self) -> str:
        return self._digest.hexdigest()

    # The run

    def run(self) -> None:
        for process in self.processes:
            process.start()
        self.clients.begin()
        self._check_writes()
        self.scheduler.run_until(1000)
        self.faults.begin()
        if self.options.admin:
            self.operator.begin()
        self.scheduler.run_until(1000 + self.options.chaos_ms)
        self.chaos = False
        self.faults.end()
        self._converge()

    def _converge(self) -> None:
        """Require a stable, shared view within a bounded time after the last fault."""
        limit = self.scheduler.now + CONVERGE_BASE_MS + CONVERGE_TIMEOUTS * self.options.node_timeout_ms
        problems = ["nothing was checked"]
        while self.scheduler.now < limit:
            self.scheduler.run_until(self.scheduler.now + CHECK_EVERY_MS)
            self.operator.tidy_up()
            problems = self._problems()
            if not problems:
                self.scheduler.run_until(self.scheduler.now + 2 * CHECK_EVERY_MS)
                problems = self._problems()
                if not problems:
                    return
        raise Violation(f"not converged {limit} ms into the run: {problems[0]}")

    def _check_writes(self) -> None:
        self.writes.update_pending()
        self.scheduler.after(CHECK_WRITES_EVERY_MS, self._check_writes)

    def _problems(self) -> list[str]:
        members = self.operator.expected_members()
        views = [process.machine.view for process in members if process.machine is not None]
        return (
            disagreements(views, {view.myself.id for view in views})
            or list(unfinished(members))
            or self.writes.losses()
        )

    # Services for processes

    def observed_step(self, process: Process, machine: ClusterMachine, event: Event) -> list[Effect]:
        """Step a state machine and run the checkers."""
        was_replica = machine.view.myself.is_replica
        try:
            effects = machine.step(event, process.now_ms)
        except Exception as error:
            raise Violation(f"node {process.number} raised {error!r} on {type(event).__name__}") from error
        self.steps += 1
        self._record(process, event, effects)
        step = Step(process, machine, event, effects, was_replica)
        for checker in self.checkers:
            checker.stepped(step)
        return effects

    def sending(self, process: Process, link: int, message: Message) -> None:
        to = self.network.peer(process, link)
        assert process.machine is not None
        for checker in self.checkers:
            checker.sending(process, process.machine, message, to)
        packet = self.network.send(process, link, message)
        if packet is not None:
            self._digest.update(packet)

    def started(self, process: Process) -> None:
        assert process.machine is not None
        self.log(f"node {process.number} starts as {process.machine.view.myself.id}")
        for checker in self.checkers:
            checker.started(process, process.machine)

    def process_at(self, ip: str | None) -> Process | None:
        return self._by_ip.get(ip)

    def restart_later(self, process: Process) -> None:
        delay = self.rng.randint(20, 4 * self.options.node_timeout_ms)
        self.scheduler.after(delay, partial(self.restart, process))

    def restart(self, process: Process) -> None:
        if not process.alive:
            process.start()

    def log(self, line: str) -> None:
        line = f"{self.scheduler.now:>6} {line}"
        self.lines.append(line)
        self._digest.update(line.encode())

    def _record(self, process: Process, event: Event, effects: list[Effect]) -> None:
        what = type(event.message if isinstance(event, MessageReceived) else event).__name__
        done = ",".join([type(effect).__name__ for effect in effects])
        self._digest.update(f"{self.scheduler.now} {process.number} {what} {done};".encode())
        for effect in effects:
            if isinstance(effect, LogLine):
                self.lines.append(f"{self.scheduler.now:>6} node {process.number}: {effect.text}")

    # Initial state

    def _make_process(self, number: int) -> Process:
        options = self.options
        settings = ClusterSettings(
            node_timeout_ms=options.node_timeout_ms,
            require_full_coverage=options.full_coverage,
            replica_validity_factor=options.validity_factor,
            allow_replica_migration=options.replica_migration,
            blacklist_ttl_s=BLACKLIST_TTL_S,
            manual_failover_timeout_ms=options.manual_timeout_ms,
            tcp_port=PORT,
            bus_port=PORT + 10000,
        )
        skew = self.rng.randint(-options.clock_skew_ms, options.clock_skew_ms)
        process = Process(self, number, settings, skew)
        self.processes.append(process)
        self._by_ip[process.ip] = process
        return process

    def _format_disks(self) -> None:
        """Give every member the nodes.conf of a healthy cluster: replicas are spread over the primaries."""
        nodes = [self._initial_node(process) for process in self.members]
        for process, own in zip(self.members, nodes, strict=True):
            mine = tuple(
                replace(node, flags=node.flags | NodeFlag.MYSELF) if node is own else node for node in nodes
            )
            process.disk.save(SavedConfig(mine, current_epoch=self.options.primaries), fsync=True)
            self._fill(process)

    def _fill(self, process: Process) -> None:
        """Give a member its shard's data. Each shard starts at a random offset."""
        shard = process.number % self.options.primaries
        first = self.members[shard].data
        if process.number != shard:
            process.data.lineages = [first.lineage]
            process.data.slots, process.data.stream, process.data.offset = (
                first.snapshot(),
                first.stream,
                first.offset,
            )
            return
        first.stream = Stream(1 + self.rng.randrange(MAX_INITIAL_OFFSET))
        first.offset = first.stream.begins_at
        bits = ranges_to_bits(self.shards[shard])
        for key in self.clients.keys:
            if bits >> key_slot(key) & 1:
                version = Version(FIRST_NUMBER)
                first.write(key, version)
                self.writes.record_initial(key, version)

    def _initial_node(self, process: Process) -> SavedNode:
        primaries, number = self.options.primaries, process.number
        shard = number % primaries
        is_primary = number < primaries
        return SavedNode(
            id=_initial_id(number),
            ip=process.ip,
            tcp_port=PORT,
            bus_port=process.bus_port,
            shard_id=f"{shard:040x}",
            flags=NodeFlag.PRIMARY if is_primary else NodeFlag.REPLICA,
            primary=None if is_primary else _initial_id(shard),
            config_epoch=number + 1 if is_primary else 0,
            slots=self.shards[shard] if is_primary else (),
        )


def _share_slots(options: Options, busy_slots: list[int]) -> list[tuple[tuple[int, int], ...]]:
    """Divide the slots equally. With `small_shard`, the last shard gets only a few, all with keys."""
    count = options.primaries - options.small_shard
    shards = [
        ((SLOT_COUNT * shard // count, SLOT_COUNT * (shard + 1) // count - 1),) for shard in range(count)
    ]
    if not options.small_shard:
        return list(shards)
    few = bits_of(busy_slots[:SLOTS_OF_SMALL_SHARD])
    return [ranges_of(ranges_to_bits(ranges) & ~few) for ranges in shards] + [ranges_of(few)]


def _initial_id(number: int) -> str:
    return blake2b(b"%d" % number, digest_size=20).hexdigest()
