"""`--pipe`: load the commands on standard input, and count their replies.

A named server gets the input as it is, even with -c. Scripts send one file to each primary, as redis-cli
requires, and routing would then apply each command several times.

For a whole cluster, the input is parsed in batches, and each command goes to the primary of its slot.
A command that has no single slot runs alone, after all earlier ones.
"""

from __future__ import annotations

import gc
import itertools
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager

from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.network.blocking import BlockingClient, Frame
from shoal.cli.shell.command_keys import KeyFinder
from shoal.cli.shell.pipe_progress import PipeProgress
from shoal.cli.shell.router import NO_SLOT, TIMEOUT_SECONDS, Node, Request, Router
from shoal.cli.shell.session import Session
from shoal.cli.shell.shards import is_for_all_shards
from shoal.cli.shell.splitting import can_split, run_split
from shoal.cluster.slots import key_slot
from shoal.node.resp.parser import CommandParser
from shoal.node.resp.writer import encode_commands

_LOGINS = {b"AUTH", b"HELLO"}
_SESSION_COMMANDS = {*_LOGINS, b"SELECT", b"RESET"}
_FOR_EACH_PRIMARY = {b"WAIT", b"WAITAOF", b"SCRIPT LOAD", b"FUNCTION LOAD"}
_NEED_ONE_CONNECTION = {
    b"WATCH", b"QUIT", b"MONITOR", b"SYNC", b"PSYNC", b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE",
    b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE",
}  # fmt: skip
"""These change what later commands do, or do not get exactly one reply. So does CLIENT REPLY."""
_OBJECTS_PER_COLLECTION = 200_000
_HOW_TO_ROUTE = (
    "Other nodes own some of the keys. To send each to its node, name the cluster and no node: "
    "SHOAL_TARGET=HOST:PORT shoal cli --pipe"
)

_Batch = list[list[bytes]]


def run_pipe(session: Session) -> tuple[int, int]:
    """Return the number of errors and of all replies."""
    with closing(PipeProgress(has_bar=not session.as_redis_cli)) as progress:
        session.connection()  # fail before waiting for input
        chunks = _log_in(session, progress.read_input(), progress)
        if session.means_all_shards():
            with closing(Router(session.seeds, session.open)) as router, _fewer_collections():
                _ClusterLoad(session, router, progress).run(_parse(chunks))
        else:
            _stream(session.connection(), chunks, progress)
            if progress.has_redirects:
                session.notes.say(_HOW_TO_ROUTE)
    return progress.errors, progress.replies


def _log_in(session: Session, chunks: Iterator[bytes], progress: PipeProgress) -> Iterator[bytes]:
    """Run the input's first command if it is AUTH or HELLO, and return the remaining input unchanged.

    The load has commands of its own, such as ECHO, which may need that login.
    """
    parser = CommandParser()
    parser.restrict(True)  # it stops after one command, or at one that is too large for a login
    start = b""
    for chunk in chunks:
        start += chunk
        commands = parser.feed(chunk)
        if commands and commands[0][0].upper() in _LOGINS:
            progress.count(session.run(commands[0]))
            start = start[len(start) - parser.unparsed :]
        if commands or parser.error is not None:
            break
    return itertools.chain([start], chunks)


@contextmanager
def _fewer_collections() -> Iterator[None]:
    """Keep the garbage collector from scanning each batch, which has no cycles."""
    thresholds = gc.get_threshold()
    gc.set_threshold(_OBJECTS_PER_COLLECTION)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def _stream(client: BlockingClient, chunks: Iterable[bytes], progress: PipeProgress) -> None:
    """Send bytes to one server, and count the replies up to the echo of a random mark."""
    mark = os.urandom(20)
    client.call("ECHO", mark)  # fail now if the user may not run it
    for chunk in chunks:
        client.send_bytes(chunk)
        for reply in client.receive_available():  # otherwise they would fill the server's memory
            progress.count(reply)
    client.send_bytes(b"\r\n")
    client.send(("ECHO", mark))
    client.set_timeout(TIMEOUT_SECONDS)  # truncated input can swallow the ECHO
    while (reply := client.receive()).data != mark:
        progress.count(reply)


def _parse(chunks: Iterable[bytes]) -> Iterator[_Batch]:
    """Yield the commands that each chunk completes, in RESP or inline. Raises CliError for invalid input."""
    parser = CommandParser()

    def feed(data: bytes) -> Iterator[_Batch]:
        batch = parser.feed(data)
        while parser.has_more:
            batch += parser.feed(b"")
        yield batch
        if parser.error is not None:
            raise CliError(f"the input is invalid: {parser.error}")

    for chunk in chunks:
        yield from feed(chunk)
    if parser.lacking in (0, len(b"\r\n")):  # the last line may lack its end, but no part of a value
        yield from feed(b"\r\n")
    if parser.buffered:
        raise CliError("the input ends in the middle of a command")


class _ClusterLoad:
    """Turns the commands of the input into requests for the router."""

    def __init__(self, session: Session, router: Router, progress: PipeProgress) -> None:
        self._session = session
        self._router = router
        self._progress = progress
        self._keys_of = KeyFinder(session.reconnected).keys_of
        self._transaction: _Batch = []
        """The commands since MULTI, which are sent together with their EXEC."""
        self._completed = progress.replies
        """How many commands at the start of the input have their replies."""

    def run(self, batches: Iterator[_Batch]) -> None:
        try:
            for batch in batches:
                rest = self._route(batch)
                self._flush()
                if rest:
                    self._stream_rest(self._transaction + rest, batches)
                    return
            if self._transaction:
                raise CliError("the input ends inside MULTI, so that transaction was not sent")
        except CliError as problem:
            completed = count(self._completed, "command")
            extent = f"The load is complete only for the first {completed}. Later ones may have run."
            raise CliError(str(problem), [extent]) from problem

    def _route(self, batch: _Batch) -> _Batch:
        """Queue or run commands. Returns those from the first one that needs a single connection."""
        for position, command in enumerate(batch):
            name = command[0].upper()
            if self._needs_one_connection(name, command):
                return batch[position:]
            if self._transaction or name == b"MULTI":
                self._transaction.append(command)
                if name in (b"EXEC", b"DISCARD"):
                    self._submit_transaction()
                continue
            keys = self._keys_of(command)
            if len(keys) == 1:
                self._router.add(Request((command,), keys, key_slot(keys[0])))
            elif keys:
                self._submit([command], keys)
            else:
                self._run_keyless(name, command)
        return []

    def _needs_one_connection(self, name: bytes, command: Sequence[bytes]) -> bool:
        if name in _NEED_ONE_CONNECTION or self._session.uses_plain_port:
            return True
        if name == b"CLIENT":
            return _title(command) == b"CLIENT REPLY"
        return name in _SESSION_COMMANDS and bool(self._transaction)

    def _submit_transaction(self) -> None:
        commands = self._transaction
        self._transaction = []
        if any(map(is_for_all_shards, commands)):
            self._session.notes.say("Inside MULTI, a command for all shards reaches only one.")
        self._submit(commands, [key for command in commands for key in self._keys_of(command)])

    def _submit(self, commands: _Batch, keys: Sequence[bytes]) -> None:
        """Queue a request whose keys share a slot. Run any other alone, after all queued ones."""
        slots = [key_slot(key) for key in keys]
        if len(set(slots)) == 1:
            self._router.add(Request(commands, keys, slots[0], is_barrier=len(set(keys)) > 1))
            return
        # A single shard may accept keys of several slots, so the server decides.
        self._flush()
        self._router.add(Request(commands, keys, slots[0] if slots else NO_SLOT))
        ((_, replies),) = self._router.run()
        if replies[0].is_cross_slot and can_split(commands[0]):
            replies = [run_split(self._router, commands[0])]
        elif slots and len(replies) > 1 and replies[-1].is_error:
            self._session.notes.say("The keys of a transaction must share a slot. Give them one hash tag.")
        self._complete(replies)

    def _run_keyless(self, name: bytes, command: list[bytes]) -> None:
        """Run a command without keys after all queued ones, on one primary or on all."""
        self._flush()
        if name in _SESSION_COMMANDS:
            self._session.reconnected()
            self._complete([self._session.run(command)])
            self._router.close()  # new connections get the session's new state
        elif is_for_all_shards(command) and self._session.means_all_shards():
            self._complete([self._session.run(command)])
        elif _FOR_EACH_PRIMARY & {name, _title(command)}:
            replies = self._router.broadcast(command)
            errors = [reply for reply in replies if reply.is_error]
            self._complete((errors or replies)[:1])
        else:
            self._submit([command], ())
            self._session.note_one_node(command, self._router.seed)

    def _flush(self) -> None:
        for _, replies in self._router.run():
            for reply in replies:
                self._progress.count(reply)
        self._completed = self._progress.replies

    def _complete(self, replies: Iterable[Frame]) -> None:
        """Count the replies to a request that ran alone."""
        for reply in replies:
            self._progress.count(reply)
        self._completed = self._progress.replies

    def _stream_rest(self, first: _Batch, later: Iterable[_Batch]) -> None:
        """Send the remaining input on one connection, to the owner of its first key."""
        batches: Iterable[_Batch] = itertools.chain([first], later)
        node, *others = self._router.primaries
        if others and not self._session.uses_plain_port:
            node = next(self._owners_of(first), node)
            batches = (self._require_owner(node, batch) for batch in batches)
        with closing(self._session.open(node)) as client:
            _stream(client, map(encode_commands, batches), self._progress)

    def _require_owner(self, node: Node, batch: _Batch) -> _Batch:
        """Return the batch if the node owns all of its keys. After CLIENT REPLY, MOVED could go unseen."""
        if any(owner != node for owner in self._owners_of(batch)):
            raise CliError(
                "commands such as WATCH, SUBSCRIBE and CLIENT REPLY cannot be spread over shards; "
                "leave them out, or name one node with -p"
            )
        for command in batch:
            self._session.note_one_node(command, node)
        return batch

    def _owners_of(self, batch: _Batch) -> Iterator[Node]:
        for command in batch:
            for key in self._keys_of(command):
                yield self._router.owner_of(key_slot(key))


def _title(command: Sequence[bytes]) -> bytes:
    return b" ".join(command[:2]).upper()
