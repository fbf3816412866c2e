"""Keeps a source from revealing the copy that an unanswered MIGRATE may have left on its target.

How it arises: the target stores a key, but its reply is late or never comes. The source keeps the key, and
clients go on using it there.
Why it matters: once a client has deleted the key, or popped its last element, ASK would lead to the old copy.
The rule: such a key is *in doubt* until a later MIGRATE of it is answered. Until then the source serves it,
even if it does not exist. A deleted one is a *tombstone*. While its slot is migrating, it is listed, counted
and moved like a key, and moving it deletes the target's copy. No write waits for the target.
Why it ends: every tool migrates what CLUSTER GETKEYSINSLOT lists until nothing is left.

If the move is aborted and the slot goes to a third shard, the old copy stays where it is. The new owner then
inherits the doubt.

The source may also crash before the answer comes. So it records which keys it sends, and whoever takes over
doubts those that still exist. It cannot tell them from keys whose deletion was lost in the crash, and which
clients have since written on the target. Their tombstones are therefore *conditional*: they delete only a
copy that is unchanged since it arrived.

Each change is an argument of REPLCONF GETACK in the replication stream and the AOF, and a snapshot has the
whole set in an auxiliary field. Other servers ignore both.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from shoal.cluster.effects import Level
from shoal.cluster.slots import key_slot
from shoal.node.persistence.doubt_format import CONDITIONAL, FIELD, Doubts, format_keys, parse_keys
from shoal.node.resp.writer import encode_command
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.stream_records import Record, RecordHandler
from shoal.node.server.writes.propagation import Propagation

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node
    from shoal.cluster.state.view import ClusterView

IN_DOUBT = b"in-doubt="
SETTLED = b"settled="
SENT = b"sent="
PREFIXES = (IN_DOUBT, SETTLED, SENT)
MAX_SENT_RECORDS = 256
"""How many concurrent MIGRATEs are covered in a crash."""
MAX_SENT_BYTES = 1 << 20
"""Older records are dropped beyond this size, because parsing them would stall a promotion."""
INHERIT = (b"CLUSTER", b"SYNCSLOTS", b"CAPA", b"IN-DOUBT")
"""The command that passes doubts to a migration's target. Another server ignores or refuses it."""


def tombstones(context: ServerContext, slot: int) -> list[bytes]:
    """Return the deleted keys that must be migrated before a migrating slot is empty."""
    keys = context.keys_in_doubt.by_slot.get(slot)
    if not keys or context.cluster is None or slot not in context.cluster.view.migrating:
        return []
    database = context.keyspace.databases[0]
    return [key for key in keys if database.stored(key) is None]


def may_be_outdated(context: ServerContext, slot: int, arriving: Iterable[bytes]) -> bool:
    """Whether any arriving key is in doubt in a slot of this node, as when an aborted move is undone."""
    keys = context.keys_in_doubt.by_slot.get(slot)
    if not keys or context.cluster is None:
        return False
    view = context.cluster.view
    return view.slot_owner[slot] is view.myself and not keys.keys().isdisjoint(arriving)


def doubts_for(target: Node, context: ServerContext, keys: Iterable[bytes]) -> bytes:
    """Encode the command by which `target` inherits the doubts about these keys, if it needs any.

    The move itself replaces a copy in the target's shard, and a shard that has left the cluster has none.
    """
    in_doubt = context.keys_in_doubt
    if not in_doubt.by_slot or context.cluster is None:
        return b""
    view = context.cluster.view
    third_shards = {node.shard_id for node in view.others()} - {target.shard_id}
    doubts = {}
    for key in keys:
        if key in in_doubt and (shards := in_doubt.by_slot[key_slot(key)][key] & third_shards):
            doubts[key] = shards
    return encode_command((*INHERIT, format_keys(view.myself.id, doubts))) if doubts else b""


def _owns_or_imports(view: ClusterView, slot: int) -> bool:
    """Whether this node owns a slot, or is receiving it key by key or in an atomic migration."""
    if view.slot_owner[slot] is view.myself or slot in view.importing:
        return True
    return any(not handoff.is_export and handoff.slots >> slot & 1 for handoff in view.handoffs.values())


def _command(argument: bytes) -> tuple[bytes, ...]:
    return b"REPLCONF", b"GETACK", argument


class DoubtLog:
    """Changes `ServerContext.keys_in_doubt`, and keeps the replicas and the files in step with it."""

    def __init__(self, context: ServerContext, propagation: Propagation, aof: AofState) -> None:
        self._context = context
        self._propagation = propagation
        self._aof = aof
        self._keys = context.keys_in_doubt
        self._sent: deque[bytes] = deque(maxlen=MAX_SENT_RECORDS)
        """The latest `SENT` records. Only `take_over` needs their keys, so they stay unparsed until then."""
        handler = RecordHandler(PREFIXES, self.apply, self._keys.snapshot_fields, self.commands, self.load)
        context.records.register(Record.DOUBTS, handler)

    # --- on a primary ------------------------------------------------------------------------------

    def record_sent(self, keys: Iterable[bytes]) -> None:
        """Tell the replicas and the AOF that MIGRATE is about to send these keys."""
        if self._propagation.is_wanted:
            self._write(SENT, dict.fromkeys(keys, CONDITIONAL))

    def add(self, keys: Sequence[bytes], target: Node) -> None:
        """Record that the target may have these keys."""
        self._write(IN_DOUBT, dict.fromkeys(keys, frozenset({target.shard_id})))

    def inherit(self, text: bytes) -> None:
        """Adopt the doubts of a migration's source. Raises ValueError if the text is malformed."""
        _, doubts = parse_keys(text)
        if self._context.gates.is_primary:
            self._write(IN_DOUBT, doubts)

    def settle(self, keys: Iterable[bytes]) -> None:
        """End the doubt about these keys.

        Call this before their deletion is propagated. If the replication stream or the AOF were cut in
        between, a key that has moved would otherwise become a tombstone.
        """
        if self._keys.by_slot:
            self._write(SETTLED, {key: frozenset() for key in keys if key in self._keys})

    def forget_lost_slots(self) -> None:
        """Settle the keys of slots that have left in another way, for example atomically."""
        cluster = self._context.cluster
        gates = self._context.gates
        # Only the keys of a migrating slot can come into doubt after a crash.
        if self._sent and cluster is not None and not cluster.view.migrating:
            self._sent.clear()
        if not self._keys.by_slot or cluster is None:
            return
        myself = cluster.view.myself
        # Settling adds to the replication stream, which only a primary may do, and not during a pause.
        if not (myself.is_primary and gates.is_primary) or gates.pause.until_ms or gates.loading:
            return
        for slot, keys in list(self._keys.by_slot.items()):
            if not _owns_or_imports(cluster.view, slot):
                self.settle(keys)

    def take_over(self, predecessor: str | None) -> None:
        """After a promotion, confirm the set under this node's ID, or drop it if it may be outdated.

        A predecessor that has never confirmed it runs another server. It may have moved
        these keys without settling them, and their tombstones would delete the only copies.
        The same holds without a `predecessor`, after a crash: the record that settled them may be lost.
        """
        self._write(IN_DOUBT if self._keys.author == predecessor else SETTLED, self._keys.all())
        self.doubt_sent_keys()

    def doubt_sent_keys(self) -> None:
        """After a restart or a promotion, doubt the keys that were sent but are still here."""
        assert self._context.cluster is not None
        migrating = self._context.cluster.view.migrating
        database = self._context.keyspace.databases[0]
        doubts = {}
        while self._sent:
            _, keys = self._parse(self._sent.popleft())
            for key in keys:
                if key_slot(key) in migrating and database.stored(key) is not None:
                    doubts[key] = CONDITIONAL
        self._write(IN_DOUBT, doubts)

    def _write(self, prefix: bytes, doubts: Doubts) -> None:
        """Apply a change of this kind, and send it to the AOF and the replicas. An empty one is skipped."""
        if doubts and self._context.cluster is not None:
            argument = prefix + format_keys(self._context.cluster.view.myself.id, doubts)
            self.apply(argument)
            self._propagation.send_to_replicas([_command(argument)])

    # --- from the primary and the files ------------------------------------------------------------

    def apply(self, argument: bytes) -> None:
        """Make a change, and append it to the AOF."""
        if argument.startswith(SENT):
            self._sent.append(argument)
            while len(self._sent) > 1 and sum(map(len, self._sent)) > MAX_SENT_BYTES:
                self._sent.popleft()
        else:
            self._change(argument)
        self._propagation.flush()  # earlier writes must precede the record
        if self._aof.is_recording:
            self._aof.pending.append(encode_command(_command(argument)))

    def load(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """Take the set of a snapshot that has replaced the dataset."""
        self._keys.by_slot.clear()
        if FIELD in auxiliary:
            self._change(IN_DOUBT + auxiliary[FIELD])

    def commands(self) -> bytes:
        """Return the set, for an AOF without an RDB preamble."""
        text = self._keys.snapshot_fields().get(FIELD)
        return b"" if text is None else encode_command(_command(IN_DOUBT + text))

    def _parse(self, argument: bytes) -> tuple[str, Doubts]:
        """Return a record's author and keys. A malformed record changes nothing."""
        try:
            return parse_keys(argument.partition(b"=")[2])
        except ValueError:
            self._context.log(Level.WARNING, "Ignoring a malformed list of keys in doubt.")
            return self._keys.author, {}

    def _change(self, argument: bytes) -> None:
        """Add or remove the keys of an IN_DOUBT or SETTLED record. One by a new author replaces the set."""
        author, keys = self._parse(argument)
        if author != self._keys.author:  # a new primary's first record has all that it knows
            self._keys.by_slot.clear()
            self._keys.author = author
        if argument.startswith(IN_DOUBT):
            self._keys.add(keys)
        else:
            self._keys.discard(keys)
