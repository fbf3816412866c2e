"""What one MIGRATE sends over a connection, and what the target has answered so far.

It writes until the socket is full, and reads whenever it has written: a target answers while it is
still being sent to. That cannot end with each side waiting for the other to read, because an answer
is shorter than what it answers: a target stuck with its answers has taken more from us than that, and
thereby made room for us to write, after which we read.

A target that is Shoal takes many keys in one command, and knows of them what it needs to take them twice.
Whether it is one, its COMMAND INFO tells, which is asked first on a new connection. If it refuses some keys
together, they are sent again one by one, so that each gets its own answer and those that can be stored are.

A connection may break after the target stored keys and before it said so. Then they would be on both nodes,
clients would go on writing to them here, and nobody could tell later which values are right. So what was not
confirmed is sent once more over a new connection, while writes still wait. A key that the target has by now
counts as restored if its value is the one that was sent.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Iterable, Sequence
from enum import Enum
from typing import NamedTuple

import hiredis
import trio

from shoal.node.dataset.digest import contents_digest
from shoal.node.persistence.dump_payload import WRONG_CHECKSUM, dump, has_deadlines, restore
from shoal.node.persistence.restore_keys_payload import RESTORE_KEYS, MovingKey, pack
from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migrate import READ_ERROR, WRITE_ERROR, MigrateKeys

READ_SIZE = 64 * 1024
KEYS_TOGETHER = 64
"""At most so many keys in one command: other clients of the target have their turn in between."""
_NOTHING = object()


class TargetFailed(Exception):  # noqa: N818
    """The target cannot be reached, or does not take or answer what it is sent. The text is the client's."""


class _Question(Enum):
    """What else an answer may be to."""

    SELECT = "has the database been selected?"
    TAKES_MANY = "does the target know RESTORE-KEYS?"
    ASKING = "may a key be read in a slot that is on its way?"
    OTHER = "was it an error?"


class _Share(NamedTuple):
    """The keys of one command. Those that only go along may be refused: they just stay."""

    keys: Sequence[MovingKey]
    is_named: bool
    has_valkey_form: bool = False


class _Look(NamedTuple):
    """A question for the value that the target has of a key it would not take."""

    moving: MovingKey
    is_named: bool
    refusal: str


class Link:
    """A connection to a target."""

    def __init__(self, sock: socket.socket, target: tuple[str, int]) -> None:
        self.socket = sock
        self.target = target
        self.reader = hiredis.Reader(notEnoughData=_NOTHING)
        self.exchange: Exchange | None = None
        self.was_kept = False
        """Whether an earlier exchange left it, so that it may have gone stale since."""
        self.idle_since = 0.0
        self.database: int | None = None
        """The one that was selected last."""
        self.takes_many: bool | None = None
        """Whether the target knows RESTORE-KEYS; None until it was asked."""
        self.reads_valkey_form = False
        """Whether it refused the form in which Redis reads hashes whose fields expire."""


class Exchange:
    """One MIGRATE's way over a connection."""

    def __init__(self, request: MigrateKeys, *, is_cluster: bool) -> None:
        self.request = request
        self.is_cluster = is_cluster
        self.timeout_seconds = request.timeout_ms / 1000
        self.deadline = 0.0
        """When the target will have done nothing for too long, on trio's clock."""
        self.link: Link | None = None
        self.restored: list[bytes] = []
        """The keys the target has confirmed."""
        self._error: str | None = None
        self._unsent = memoryview(b"")
        self._awaited: deque[_Share | _Look | _Question] = deque()
        """For each answer to come, the keys it is about or the question it answers."""
        self._refused: list[_Share] = []
        """Keys that were refused together, to be sent one by one."""
        self._present: list[_Look] = []
        """Keys that the target has already, maybe from the attempt before."""
        self._failed_to_send = False
        self._has_sent_keys = False
        self._went_astray = False
        """The target refused AUTH or SELECT: what it stored after that is not where it should be."""
        self.is_repeated = False
        """Whether an earlier connection broke, so that the target may have keys it did not confirm."""

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    @property
    def may_repeat(self) -> bool:
        """Whether a new connection may do better than the one that broke: once, and not after an error."""
        return not self.is_repeated and self._error is None

    @property
    def is_over(self) -> bool:
        """Whether everything is answered, so that the connection can serve again."""
        return not self._awaited

    @property
    def error_text(self) -> str | None:
        """What the client is told of the first error the target answered with."""
        return None if self._error is None else f"ERR Target instance replied with error: {self._error}"

    def begin(self, link: Link) -> None:
        """Send what is not confirmed yet over this connection, at once what it takes at once."""
        self.link = link
        link.exchange = self
        self._awaited.clear()
        self._refused.clear()
        self._present.clear()
        self._failed_to_send = self._has_sent_keys = False
        request = self.request
        commands: list[bytes] = []
        if request.credentials:
            commands.append(self._ask(_Question.OTHER, b"AUTH", *request.credentials))
        if link.database != request.database:
            commands.append(self._ask(_Question.SELECT, b"SELECT", b"%d" % request.database))
        if self.is_cluster and link.takes_many is None:
            commands.append(self._ask(_Question.TAKES_MANY, b"COMMAND", b"INFO", RESTORE_KEYS))
        else:
            commands += self._all_keys()
        self._send(commands)

    def go_on(self) -> None:
        """Send more if there is room, and read what was answered. Raises TargetFailed if it broke off."""
        if self._unsent:
            self._send_some()
        if self._failed_to_send:
            raise TargetFailed(WRITE_ERROR)
        self._receive_some()
        if self._awaited or self._went_astray:
            pass
        elif not self._has_sent_keys:
            self._send(self._all_keys())
        elif self._refused:
            refused, self._refused = self._refused, []
            self._send(self._one_by_one(refused))
        elif self._present:
            present, self._present = self._present, []
            self._send(self._look_at(present))
        self.deadline = trio.current_time() + self.timeout_seconds

    def too_slow(self) -> TargetFailed:
        """What to tell when `deadline` has passed."""
        return TargetFailed(WRITE_ERROR if self._unsent else READ_ERROR)

    # --- sending -----------------------------------------------------------------------------------

    def _ask(self, question: _Question, *words: bytes) -> bytes:
        self._awaited.append(question)
        return encode_command(words)

    def _all_keys(self) -> list[bytes]:
        """What carries the keys that are not confirmed yet."""
        assert self.link is not None
        self._has_sent_keys, done, request = True, set(self.restored), self.request
        named = _Share([moving for moving in request.keys if moving.key not in done], is_named=True)
        along = _Share([moving for moving in request.along if moving.key not in done], is_named=False)
        if self.link.takes_many:
            return [*self._together(named), *self._together(along)]
        return list(self._one_by_one([named, along] if self.is_repeated else [named]))

    def _one_by_one(self, shares: Sequence[_Share]) -> Iterable[bytes]:
        """Each key by itself; to a target that may be any server, as every version knows it."""
        assert self.link is not None
        command = b"RESTORE-ASKING" if self.is_cluster else b"RESTORE"
        for_valkey = self.link.reads_valkey_form
        for moving, is_named in [(moving, share.is_named) for share in shares for moving in share.keys]:
            replace = self.request.replace and is_named
            self._awaited.append(_Share((moving,), is_named, for_valkey))
            if self.link.takes_many:
                yield encode_command(pack((moving,), replace=replace))
            else:
                payload = dump(moving.value, for_valkey=for_valkey)
                words = (command, moving.key, b"%d" % moving.ttl_ms, payload)
                yield encode_command((*words, b"REPLACE") if replace else words)

    def _together(self, share: _Share) -> Iterable[bytes]:
        """As few commands as possible. What only goes along overwrites nothing: nobody said it may."""
        starts = range(0, len(share.keys), KEYS_TOGETHER)
        parts = [share.keys[start : start + KEYS_TOGETHER] for start in starts]
        self._awaited += [_Share(part, share.is_named) for part in parts]
        replace = self.request.replace and share.is_named
        return [encode_command(pack(part, replace=replace)) for part in parts]

    def _look_at(self, present: Sequence[_Look]) -> Iterable[bytes]:
        for look in present:
            if self.is_cluster:
                yield self._ask(_Question.ASKING, b"ASKING")
            self._awaited.append(look)
            yield encode_command((b"DUMP", look.moving.key))

    def _send(self, commands: Iterable[bytes]) -> None:
        self.deadline = trio.current_time() + self.timeout_seconds
        self._unsent = memoryview(b"".join(commands))
        self._send_some()

    def _send_some(self) -> None:
        assert self.link is not None
        try:
            while self._unsent:
                self._unsent = self._unsent[self.link.socket.send(self._unsent) :]
        except BlockingIOError:
            pass
        except OSError:
            self._failed_to_send = True

    # --- receiving ---------------------------------------------------------------------------------

    def _receive_some(self) -> None:
        assert self.link is not None
        reader = self.link.reader
        try:
            data = self.link.socket.recv(READ_SIZE)
            if not data:
                raise TargetFailed(READ_ERROR)
            reader.feed(data)
            while self._awaited and (reply := reader.gets()) is not _NOTHING:
                self._note(reply)
        except BlockingIOError:
            pass
        except (OSError, hiredis.ProtocolError):
            raise TargetFailed(READ_ERROR) from None

    def _note(self, reply: object) -> None:
        assert self.link is not None
        about = self._awaited.popleft()
        is_error = isinstance(reply, hiredis.ReplyError)
        if about is _Question.TAKES_MANY:
            self.link.takes_many = isinstance(reply, list) and reply != [None]
        elif isinstance(about, _Look):
            self._compare(about, reply)
        elif isinstance(about, _Share) and is_error:
            self._note_refusal(about, str(reply))
        elif isinstance(about, _Share):
            if not self._went_astray:
                self.restored += [moving.key for moving in about.keys]
        elif is_error:
            self._error = self._error or str(reply)
            self._went_astray = True
        elif about is _Question.SELECT:
            self.link.database = self.request.database

    def _note_refusal(self, share: _Share, refusal: str) -> None:
        if not (share.is_named or self.is_repeated):
            return
        if len(share.keys) > 1 or self._wants_other_form(share, refusal):
            self._refused.append(share)
        elif self.is_repeated and refusal.startswith("BUSYKEY"):
            self._present.append(_Look(share.keys[0], share.is_named, refusal))
        elif share.is_named:
            self._error = self._error or refusal

    def _wants_other_form(self, share: _Share, refusal: str) -> bool:
        """Whether the target may be a Valkey, which reads hashes whose fields expire in its own form only."""
        assert self.link is not None
        if refusal != WRONG_CHECKSUM or share.has_valkey_form or not has_deadlines(share.keys[0].value):
            return False
        self.link.reads_valkey_form = True
        return True

    def _compare(self, look: _Look, reply: object) -> None:
        """The value of a key that the target has already: the one that was sent before, or another one."""
        try:
            arrived = isinstance(reply, bytes) and (
                contents_digest(restore(reply)) == contents_digest(look.moving.value)
            )
        except CommandError:
            arrived = False
        if arrived:
            self.restored.append(look.moving.key)
        elif look.is_named:
            self._error = self._error or look.refusal
