"""The target's side of an atomic slot migration, until the source grants it the right to claim the slots.

The keys stay hidden from clients until that claim, which `completion.py` makes. The `Handoff` is the stage of
the migration, which `journal.py` saves in nodes.conf and on the replicas. Methods that return `Steps` are
generators, which yield the most milliseconds until their next step.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import replace

from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.node import Node
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.parser import Arguments
from shoal.node.server.cluster.doubt_log import INHERIT
from shoal.node.server.cluster.migration import peer_calls, protocol
from shoal.node.server.cluster.migration.job import WAIT, Job, MigrationError, State, Steps
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_loader import SlotLoader
from shoal.node.server.cluster.migration.snapshots import Snapshots
from shoal.node.server.cluster.migration.transfer import Transfer, lacks_replicas_to_write
from shoal.node.server.cluster.peer_links import PeerLinks, reply_timeout_ms
from shoal.node.server.config.directive_types import ULONG_MAX
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import AdvancePeerTasks
from shoal.node.server.state.session import Session, SlotImport
from shoal.support.error_codes import ErrorCode, append_code
from shoal.support.error_texts import KnownError

MAX_EPOCH_LEAD = 1 << 32
"""A grant whose epoch is further ahead of ours is corrupt, and could make the epochs overflow."""

LACKS_REPLICAS = "has fewer replicas than min-replicas-to-write"
_OOM = "Ran out of memory (OOM) during slot import"


class Importer(Transfer):
    """Receives slots. `receive` stores the data as it arrives, and `steps` answers the source's messages."""

    def __init__(
        self,
        context: ServerContext,
        journal: Journal,
        snapshots: Snapshots,
        links: PeerLinks,
        job: Job,
        source: Node,
        loader: SlotLoader,
        imports: Iterable[Job],
    ) -> None:
        super().__init__(context, journal, job, source)
        self._snapshots = snapshots
        self._links = links
        self._loader = loader
        self._imports = imports
        """All that are running on this node, now and later."""
        self._session: Session | None = None
        self._messages: deque[Arguments] = deque()
        self._has_input = False
        self._handoff = Handoff(job.name, Stage.ARRIVING, job.slots, source.id, source.shard_id)

    def attach(self, session: Session, databases: int, is_suspended: Callable[[], bool]) -> None:
        """Accept the source's connection. No key is stored until the handoff is on disk.

        The source may write to the databases below number `databases` that move with the slots. Compiled code
        runs its writes through `session.importing`, unless `is_suspended` says that they must wait.
        """
        assert self._session is None
        self._session = session
        self._loader.begin(each for each in self._databases if each.index < databases)
        session.importing = SlotImport(
            writer=self._loader.session,
            slot_bitmap=self.job.slots.to_bytes(SLOT_COUNT // 8, "little"),
            is_accepting=lambda: self.job.outcome is None and not (is_suspended() or self._storage_problem()),
            count_input=self._count_input,
        )
        session.no_evict = True  # `maxmemory-clients` must not close it
        # The source already stores these values, so the limits on a client's input must not reject them.
        session.parser.limit(ULONG_MAX, ULONG_MAX)
        self._start(State.RECEIVING)
        self._journal.write(self._handoff)

    def steps(self) -> Steps:
        """Run the import: receive the snapshot, catch up with the writes, then request ownership.

        Before each request, the data so far must be on the replicas and in the AOF, if there is one. That
        keeps the source's pause short, and lets the keys survive a failover here.
        """
        if self._session is None:
            yield from self._ask_source()
        yield from self._expect(protocol.SNAPSHOT_EOF)
        self._loader.end_snapshot()
        self._enter(State.CATCHING_UP)
        yield from self._snapshots.save_or_fail()  # only if snapshots are this node's only files
        while self._messages.popleft()[0] != protocol.PAUSED:
            while any(database.indexes.filling for database in self._whole_databases):
                yield WAIT  # an index was created meanwhile, and its queries would get TRYAGAIN
            yield from self._journal.confirm_data()
            if lacks_replicas_to_write(self._context):
                raise MigrationError(f"Target node {LACKS_REPLICAS}", ErrorCode.NOT_READY)
            self._send(protocol.REQUEST_PAUSE)
            yield from self._expect(protocol.CATCH_UP, protocol.PAUSED)
        self._enter(State.REQUESTED)
        yield from self._journal.confirm_data()
        self._send(protocol.REQUEST_FAILOVER)
        yield from self._expect(protocol.FAILOVER_GRANTED)
        self._accept(self._messages.popleft())

    def _ask_source(self) -> Steps:
        """Ask the source to start its export, and wait until it connects."""
        job = self.job
        yield from self._wait_for_syncing_replica()  # a source of 0.7 would not
        with self._links.open(self._peer) as link:
            yield from peer_calls.await_login(link)
            reply = yield from peer_calls.call(
                link, protocol.request(protocol.EXPORT, job.target, job.name, job.slots)
            )
        if KnownError.BUSY_FOR_NOW.matches(reply):
            raise MigrationError(f"The source refused: {reply}", ErrorCode.NOT_READY)
        if reply != b"OK":
            raise peer_calls.refusal("The source refused", str(reply))
        while self._session is None:
            yield from self._wait_for_syncing_replica()
            if self._time_in_state_ms > 2 * reply_timeout_ms(self._context):
                raise MigrationError(
                    "The source did not connect. See CLUSTER MIGRATION STATUS there.", ErrorCode.INTERRUPTED
                )
            yield WAIT

    def _expect(self, *kinds: bytes) -> Steps:
        """Wait for the source's next message, and fail unless it is of these kinds. It stays queued."""
        while not self._messages:
            yield WAIT
        if self._messages[0][0] not in kinds:
            raise MigrationError("Unexpected state machine transition")

    def _accept(self, grant: Arguments) -> None:
        """Record that the source has granted us the slots.

        The handoff has the greater of both nodes' epochs, which our claim must exceed.
        """
        ours = self._view.current_epoch
        theirs = parse_integer(grant[1]) if len(grant) > 1 else 0
        if theirs is None or theirs > ours + MAX_EPOCH_LEAD:
            raise MigrationError("The grant has an invalid epoch")
        self.job.may_retry = False
        self._enter(State.GRANTED)
        self._journal.write(
            replace(
                self._handoff, stage=Stage.ACCEPTED, peer_shard=self._peer.shard_id, epoch=max(ours, theirs)
            )
        )

    def roll_back(self) -> None:
        """Tell a Shoal source why the import has failed.

        The handoff stays, so that `Completion` deletes the keys.
        """
        # Only Shoal sends an RDB header, or announces the size of the slots.
        if self._loader.is_from_shoal or self.job.total_bytes:
            reason = append_code(self.job.message or "cancelled", self.job.error_code or ErrorCode.FAILED)
            self._send(protocol.FAIL, reason.encode())

    def disconnect(self) -> None:
        """Close the source's connection when the transfer has ended, with or without success."""
        if self._session is not None:
            self._session.divert = None
            self._session.importing = None
            if not self._session.closing:
                self._session.close_after_reply()

    # --- the connection ----------------------------------------------------------------------------

    def receive(self, argv: Arguments) -> None:
        """Handle a command from the source. After a failure, the rest is ignored."""
        if self.job.outcome is not None:
            return
        self._count_input(0)
        try:
            self._check_can_store()
            self._handle(argv)
        except MigrationError as error:
            self.job.decide(State.FAILED, str(error), error.code)
            self._context.effects.append(AdvancePeerTasks())

    def _count_input(self, data_bytes: int) -> None:
        """Note a sign of life. Only data counts as copied, because tools take that for progress."""
        self._has_input = True
        self._note_input()
        self.job.copied_bytes += data_bytes

    def _handle(self, argv: Arguments) -> None:
        """Store a write or a part of the snapshot, or queue a protocol message for `steps`."""
        if len(argv) < 3 or argv[0].upper() != b"CLUSTER" or argv[1].upper() != b"SYNCSLOTS":
            self.job.copied_bytes += sum(map(len, argv))
            self._loader.apply(argv)
        elif (kind := argv[2].upper()) == protocol.RDB and len(argv) == 4:
            self.job.copied_bytes += len(argv[3])
            self.job.copied_keys += self._loader.load(argv[3])
        elif kind == protocol.CAPA and len(argv) == 5 and argv[3].upper() == protocol.SIZE:
            self.job.total_bytes = max(parse_integer(argv[4]) or 0, 0)
            self._check_fits()
        elif tuple(argv[:-1]) == INHERIT:
            # These are keys of which an unanswered MIGRATE may have left an old copy on a third shard.
            self._loader.inherit_doubts(argv[-1])
        elif kind not in (protocol.ACK, protocol.CAPA):
            self._messages.append([kind, *argv[3:]])
            self._context.effects.append(AdvancePeerTasks())

    def _send(self, *args: bytes) -> None:
        # Until its first message, Valkey expects nothing but the reply to ESTABLISH.
        if self._session is not None and self._has_input and not self._session.closing:
            self._session.send_bytes(protocol.message(*args))

    def _check_fits(self) -> None:
        """Raise MigrationError if the running imports together exceed `maxmemory`.

        Hidden keys cannot be evicted. So too many of them would evict all others, and then fail anyway.
        """
        size = sum(job.total_bytes for job in self._imports if job.outcome is None)
        if 0 < (limit := self._context.config.maxmemory) < size:
            raise MigrationError(f"{_OOM}: the slots need {size} bytes, and maxmemory is {limit}")

    def _check_can_store(self) -> None:
        if problem := self._storage_problem():
            if not self._context.gates.is_primary:
                raise MigrationError(problem, ErrorCode.INTERRUPTED)
            # As in Redis, CLUSTER MIGRATION tries again. Tools that start a migration on the source do not.
            raise MigrationError(problem, ErrorCode.NOT_READY if self.job.may_retry else ErrorCode.FAILED)

    def _storage_problem(self) -> str:
        """Return why this node cannot store imported keys, or an empty string."""
        gates = self._context.gates
        if not gates.is_primary:
            return "A failover occurred during slot import"
        if gates.is_out_of_memory:
            return _OOM
        if gates.aof_error is not None or gates.cannot_save:
            return "The target cannot write to its disk"
        return ""

    def supervise(self) -> None:
        """Raise MigrationError if the import must be aborted. This runs before each step."""
        super().supervise()
        self._check_can_store()
        if self.job.slots & ~self._peer.slot_bits:
            raise MigrationError("Slots are no longer owned by source node", ErrorCode.INTERRUPTED)
        if self._session is not None and self._session.closing:
            raise MigrationError(f"Connection lost to {self._peer.id}", ErrorCode.INTERRUPTED)
        # We send no ACK before the first input, so nothing else would reveal a source that lost power.
        is_silent = self._session is not None and not self._has_input
        if is_silent and self._time_in_state_ms > 2 * reply_timeout_ms(self._context):
            raise MigrationError(
                f"Connection lost to {self._peer.id}: nothing followed the handshake", ErrorCode.INTERRUPTED
            )
