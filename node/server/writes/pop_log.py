"""`at-least-once-pops`: remembers the elements of a pop until its client is known to have them.

How it arises: a pop reaches the replicas or the AOF, and then the primary fails. The client has not got the
reply, or has not yet recorded the job in it.
Why it matters: the element is in no list and with no client. Replying earlier would only shorten that time.
The rule: the primary writes a record of the elements before the pop. It writes a receipt when the client
sends more input after the reply has left, or closes its connection then. A record without a receipt or a
connection is *abandoned*, and a primary pushes its elements back (`jobs/pop_returns.py`) before it writes the
receipt. So wherever the replication stream or the AOF is cut, each element is in its list, in a record, or
with its client. A lost receipt only repeats it.

Records and receipts are arguments of REPLCONF GETACK, and a snapshot has its records in an auxiliary field.
Other servers ignore both. A node without the directive writes no record, but honors those of its primary.

The session of a proxy's client (`plain/`) has `forwarding`, and the records of its pops are on the primary
that ran them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from shoal.cluster.effects import Level
from shoal.node.dataset.observers import KeyObserver, ObservedDatabase
from shoal.node.resp.writer import encode_command
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.remembered_pops import FIELD, Pop, parse_pop
from shoal.node.server.state.session import Session
from shoal.node.server.state.stream_records import Record, RecordHandler
from shoal.node.server.writes.propagation import Propagation

RECORD = b"pop="
RECEIPT = b"received="
POPS = frozenset({"LPOP", "RPOP", "LMPOP", "BLPOP", "BRPOP", "BLMPOP"})


def leave_pops_to_python(table: CommandTable) -> None:
    """Keep list pops out of the compiled dispatcher, which writes no records.

    Call this before it reads the table.
    """
    for entry in table.all_entries:
        if entry.spec.name in POPS:
            entry.is_direct = False


def _command(argument: bytes) -> bytes:
    """Wrap a record or a receipt in the command that carries it."""
    return encode_command((b"REPLCONF", b"GETACK", argument))


class PopLog(KeyObserver):
    """Keeps `ServerContext.pops` in step with the clients, the primary and the files."""

    changes = ()

    def __init__(self, context: ServerContext, propagation: Propagation, aof: AofState) -> None:
        self._context = context
        self._propagation = propagation
        self._aof = aof
        self._pops = context.pops
        self.abandoned: Final[dict[int, None]] = {}
        """An ordered set of the records that no client of this node can answer for. On a replica, all."""
        self.unwritten_receipts: Final[list[int]] = []
        handler = RecordHandler(
            (RECORD, RECEIPT),
            self.apply,
            self._pops.snapshot_fields,
            self.commands,
            self.load,
            wants_ack=False,
        )
        context.records.register(Record.POPS, handler)

    # --- the clients of a primary ------------------------------------------------------------------

    def remember(self, session: Session, key: bytes, elements: Sequence[bytes], *, left: bool) -> None:
        """Record the elements of a pop, and wait for the client's receipt.

        Call this before the pop is propagated.

        A script, a transaction or a plug-in may store the elements elsewhere, so its pop is never undone.
        """
        is_alone = not session.in_exec and session.last_entry and session.last_entry.spec.name in POPS
        if not is_alone or session.is_replaying or not session.is_primary:
            return
        pop = Pop(self._pops.last_number + 1, session.db.index, key, left, tuple(elements))
        self._pops.add(pop)
        if self._propagation.is_wanted:
            self._write(RECORD + pop.text)
        session.await_receipt(pop.number)

    def input_arrived(self, session: Session) -> None:
        """Take a client's new input as the receipt for the pops whose replies have left.

        A link's input is that of its proxy, which sends receipts instead (`plain/receipts.py`).
        """
        if not session.is_link:
            self._acknowledge_sent(session)

    def link_has_received(self, session: Session, *, all_but: int) -> None:
        """Settle the pops of a proxy's link, except for the latest `all_but`.

        Its client has received them.
        """
        if (pops := session.unreceived_pops) is not None:
            count = max(len(pops.latest) - all_but, 0)
            numbers = pops.latest[:count]
            pops.latest = pops.latest[count:]
            self.settle(numbers)
            if not (pops.latest or pops.earlier):
                session.unreceived_pops = None

    def _acknowledge_sent(self, session: Session) -> None:
        """Settle the client's pops whose replies have left the output buffer.

        Input says nothing about a reply that is still here: the client may be pipelining. A proxy passes the
        receipt on to the primary that has the records.
        """
        pops = session.unreceived_pops
        assert pops is not None
        if pops.were_discarded:
            return
        if pops.latest:
            pops.earlier.append((pops.queued_bytes, pops.latest))
            pops.latest = []
        while pops.earlier and pops.earlier[0][0] <= pops.queued_bytes - session.out_bytes:
            numbers = pops.earlier.popleft()[1]
            if session.forwarding is None:
                self.settle(numbers)
            else:
                session.forwarding.pops_received(len(numbers))
        if not pops.earlier:
            session.unreceived_pops = None

    def client_closed(self, session: Session) -> None:
        """Take the orderly close of a connection as the receipt for its pops, unless writes fail or wait.

        During such an outage it proves nothing. Celery then cannot record its job, drops it and closes all of
        its connections.
        """
        gates = self._context.gates
        has_outage = not gates.cluster_ok or gates.durability_problem or gates.cannot_confirm
        if not (has_outage or gates.pause.until_ms or gates.refuses_writes):
            self._acknowledge_sent(session)

    def abandon(self, session: Session) -> None:
        """Mark a client's unreceived pops as abandoned, so that they are pushed back.

        Its connection has ended.
        """
        pops = session.unreceived_pops
        session.unreceived_pops = None
        if pops is not None:
            numbers = [number for _, numbers in pops.earlier for number in numbers] + pops.latest
            self.abandoned.update({number: None for number in numbers if number in self._pops.by_number})

    def step_down(self) -> None:
        """After a demotion, treat all records as abandoned.

        Only the new primary's receipts count from now on. The clients of this node's proxy keep their pops,
        because their receipts go to whichever node is the primary.
        """
        self.unwritten_receipts.clear()
        self.abandoned.clear()
        self.abandoned.update(dict.fromkeys(self._pops.by_number))
        for session in self._context.sessions.values():
            if session.unreceived_pops is not None and session.forwarding is None:
                session.unreceived_pops = None

    def settle(self, numbers: Sequence[int]) -> None:
        """End these records with a receipt, because their elements no longer need to be pushed back."""
        for number in numbers:
            self.abandoned.pop(number, None)
        self.unwritten_receipts.extend(numbers)
        self.write_receipts()

    def write_receipts(self) -> None:
        """Drop the settled records and propagate one receipt for them, unless the node is paused or loading.

        During a pause, the replication offset must not advance.
        """
        gates = self._context.gates
        if self.unwritten_receipts and not (gates.pause.until_ms or gates.loading):
            numbers = self.unwritten_receipts[:]
            self.unwritten_receipts.clear()
            self._forget(numbers)
            self._write(RECEIPT + b",".join(b"%d" % number for number in numbers))

    def _write(self, argument: bytes) -> None:
        """Append a record or a receipt to the AOF and the replication stream.

        Earlier writes are sent first, because a receipt must follow those with which a client has recorded
        its job.
        """
        self._propagation.flush()
        command = _command(argument)
        stream = self._propagation.stream
        if self._aof.is_recording:
            self._aof.pending.append(command)
        if stream.is_recording:
            stream.forward(command)

    # --- the primary and the files -----------------------------------------------------------------

    def apply(self, argument: bytes) -> None:
        """Handle a record or a receipt from the primary or the AOF."""
        if argument.startswith(RECORD):
            self._adopt(argument.removeprefix(RECORD))
        else:
            texts = argument.removeprefix(RECEIPT).split(b",")
            self._forget([int(text) for text in texts if text.isdigit() and len(text) < 20])
        self._propagation.flush()  # the writes before it must reach the AOF first
        if self._aof.is_recording:
            self._aof.pending.append(_command(argument))

    def load(self, auxiliary: Mapping[bytes, bytes]) -> None:
        """Take the records of a snapshot that has replaced the dataset."""
        for text in auxiliary.get(FIELD, b"").split():
            self._adopt(text)

    def commands(self) -> bytes:
        """The records, for an AOF without an RDB preamble."""
        return b"".join(_command(RECORD + pop.text) for pop in self._pops.by_number.values())

    def _adopt(self, text: bytes) -> None:
        """Add a record from the primary or a file. No client here awaits it, so it counts as abandoned."""
        try:
            pop = parse_pop(text)
        except ValueError:
            self._context.log(Level.WARNING, "Ignoring a malformed record of at-least-once-pops.")
            return
        self._pops.add(pop)
        self.abandoned[pop.number] = None

    def _forget(self, numbers: Sequence[int]) -> None:
        for number in numbers:
            self._pops.discard(number)
            self.abandoned.pop(number, None)

    def keys_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        """Drop the records of flushed or replaced databases, or move them along with a SWAPDB.

        This is not propagated, because every node sees a flush or a swap for itself.
        """
        indexes = [database.index for database in databases]
        pops = [pop for pop in self._pops.by_number.values() if pop.database in indexes]
        if cause == "swapdb":
            for pop in pops:
                # Of the two swapped databases, the sum minus one index is the other index.
                self._pops.by_number[pop.number] = pop._replace(database=sum(indexes) - pop.database)
            return
        numbers = [pop.number for pop in pops]
        self._forget(numbers)
        if cause == "reset" and self._context.gates.is_primary:  # DEBUG RELOAD, which no replica sees
            self.unwritten_receipts.extend(numbers)
