"""Write DUMP payloads, each in the format of the primary that gets it. Plain strings go as SET.

RESTORE is an optimization. A value that it refuses, for its format, its size or any other reason of its own,
is staged with its type's commands.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Pipeline
from shoal.cli.network.command_table import CommandTable, Template
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.dataset import Batch, Dataset, Value
from shoal.cli.transfer.formats import has_field_ttls, has_member_ttls, has_unknown_type
from shoal.cli.transfer.plain_strings import plain_strings
from shoal.cli.transfer.request_limits import RequestTooLargeError
from shoal.cli.transfer.router import Column
from shoal.cli.transfer.staging import CannotStageError, Stager, ValueChangedError
from shoal.support.error_texts import KnownError

_KEYS_PRINTED = 10
_KEYS_LISTED = 1000
_SMALL_BYTES = 256 << 10


class Unsupported:
    """The keys whose values cannot be copied. Only the first are kept by name."""

    def __init__(self) -> None:
        self.total = 0
        self._messages: dict[tuple[int, bytes], str] = {}
        self._has_other_reasons = False
        self.unknown_encoding: bytes | None = None
        """A key that commands have copied, although its payload may hold more than those read."""
        self.has_foreign_field_ttls = False
        """Whether the target has taken hashes with field TTLs, as an emulation of an older one does."""

    def add(self, database: int, key: bytes, payload: bytes) -> None:
        """Add a key whose payload the target cannot read."""
        from shoal.cli.transfer.conversion import describe  # it loads slowly

        self._add(database, key, f"The target cannot hold {text_of(key)}, which is {describe(payload)}")

    def add_failure(self, database: int, key: bytes, refusal: object, reason: object) -> None:
        """Add a key for which a side refuses DUMP or RESTORE, and which commands cannot copy either."""
        self._has_other_reasons = True
        self._add(database, key, f"Cannot copy {text_of(key)}: {refusal!s:.200}, and {reason!s:.200}")

    def _add(self, database: int, key: bytes, message: str) -> None:
        if (database, key) in self._messages:
            return
        self.total += 1
        if len(self._messages) < _KEYS_LISTED:
            self._messages[database, key] = message

    def report(self, printer: Printer) -> None:
        if self.unknown_encoding is not None:
            printer.error(
                f"Some keys, such as {text_of(self.unknown_encoding)}, have an encoding that the tool does "
                "not know. Their copies have only what the usual commands of their types read."
            )
        if self.has_foreign_field_ttls:
            printer.warning(
                "Some hashes have fields with TTLs, which are newer than the target's version. "
                "They need Redis 7.4 or Valkey 9."
            )
        for _, message in sorted(self._messages.items())[:_KEYS_PRINTED]:
            printer.error(message)
        if self.total:
            which = "cannot be copied" if self._has_other_reasons else "the target cannot hold"
            printer.error(f"Left out {count(self.total, 'key')} that {which}")

    def fields(self) -> dict[str, Json]:
        names = [text_of(key) for _, key in sorted(self._messages)]
        return {"unsupported_keys": self.total, "unsupported": names}


@dataclass(slots=True)
class Written:
    """What became of a batch."""

    incarnations: dict[bytes, str] = field(default_factory=dict)
    """The keys that were written, each with the incarnation of the primary that confirmed it."""
    existing: list[bytes] = field(default_factory=list)
    declined: dict[bytes, CliError] = field(default_factory=dict)
    """The keys that RESTORE does not take, each with the reason. Pass them to `PayloadWriter.staged`."""
    refusals: list[ReplyError] = field(default_factory=list)
    read_back: list[Column] = field(default_factory=list)
    """The replies for the keys that needed RESTORE. The others have exactly the source's value and expiry."""


class PayloadWriter:
    """Writes batches that were read from `source`. Only `staged` sends commands there.

    A key expires at the same Unix time if the clocks agree, or with `keeps_times`. If not, it keeps its TTL.
    """

    def __init__(self, source: Dataset, target: Dataset, *, keeps_times: bool = False) -> None:
        self.source = source
        self.target = target
        self._keeps_times = keeps_times
        self._may_set = True
        self._too_large: RequestTooLargeError | None = None
        """The refusal of the smallest payload that was too large."""
        self.unsupported = Unsupported()

    async def write(self, batch: Batch, *, replace: bool, read_back: Sequence[bytes] = ()) -> Written:
        """Write a batch. The commands named in `read_back` run on each key right after its RESTORE."""
        if batch.expiries and not self._keeps_times:
            await self.target.clock.synchronize(next(iter(batch.expiries)))
        written = Written()
        if self._may_set:
            lasting = plain_strings(batch.payloads)
            expiring = {key: lasting.pop(key) for key in batch.expiries if key in lasting}
            await self._set(lasting, {}, replace, written)
            if self._uses_unix_times:
                await self._set(expiring, batch.expiries, replace, written)
        done = [*written.incarnations, *written.existing]
        rest = batch.without(done) if len(done) < len(batch) else Batch()
        await self._restore(rest, replace, read_back, written)
        return written

    @property
    def _uses_unix_times(self) -> bool:
        return self._keeps_times or self.source.clock.agrees_with(self.target.clock)

    async def _set(
        self, strings: dict[bytes, bytes], expiries: dict[bytes, int], replace: bool, written: Written
    ) -> None:
        """Write strings that all expire, or of which none does. After an error, RESTORE takes over."""

        def build(link: KeyClient, keys: list[bytes]) -> Pipeline:
            written.incarnations |= dict.fromkeys(keys, self.target.primary_at(link).incarnation)
            command: list[bytes | list[bytes]] = [b"SET", keys, [strings[key] for key in keys]]
            if not replace:
                command.append(b"NX")
            if expiries:
                command += [b"PXAT", [b"%d" % expiries[key] for key in keys]]
            return CommandTable(len(keys), command)

        (outcomes,) = await self.target.call_columns(strings, build)
        for key, outcome in outcomes.items():
            if outcome == b"OK":
                continue
            del written.incarnations[key]
            if outcome is None:
                written.existing.append(key)
            else:
                self._may_set = False

    async def _restore(
        self, batch: Batch, replace: bool, read_back: Sequence[bytes], written: Written
    ) -> None:
        """Restore the keys that are not known to exceed a limit of the target."""
        while True:
            if limit := self._too_large:
                sizes = {key: len(payload) for key, payload in batch.payloads.items()}
                large = [key for key, size in sizes.items() if size >= limit.size]
                written.declined |= {
                    key: RequestTooLargeError(limit.server, key, sizes[key]) for key in large
                }
                batch = batch.without(large)
            try:
                return await self._send_restores(batch, replace, read_back, written)
            except RequestTooLargeError as error:
                if error.key not in batch.payloads:
                    raise
                self._too_large = RequestTooLargeError(
                    error.server, error.key, len(batch.payloads[error.key])
                )
                for key in batch.payloads:
                    written.incarnations.pop(key, None)

    async def _send_restores(
        self, batch: Batch, replace: bool, read_back: Sequence[bytes], written: Written
    ) -> None:
        def build(link: KeyClient, keys: list[bytes]) -> Pipeline:
            written.incarnations |= dict.fromkeys(keys, self.target.primary_at(link).incarnation)
            restore = self.restore_template(link, batch, keys, replace=replace)
            return CommandTable(len(keys), restore, *((name, keys) for name in read_back))

        outcomes, *written.read_back = await self.target.call_columns(batch.keys, build, 1 + len(read_back))
        for key, outcome in outcomes.items():
            if outcome == b"OK":
                continue
            del written.incarnations[key]
            if isinstance(outcome, ReplyError) and outcome.code == "BUSYKEY":
                written.existing.append(key)
            elif isinstance(outcome, ReplyError) and is_declined(outcome):
                written.declined[key] = outcome
            else:
                written.refusals.append(refusal(key, outcome))
        if self.target.lacks_field_ttls:
            restored = (batch.payloads[key] for key in outcomes if key in written.incarnations)
            self.unsupported.has_foreign_field_ttls |= any(map(has_field_ttls, restored))

    @asynccontextmanager
    async def staged(self, stager: Stager, value: Value, reason: CliError) -> AsyncIterator[Value | None]:
        """Stage a value that RESTORE has declined. Yields None if it goes to `unsupported` instead."""
        yield await self._stage(stager, value, reason)
        await stager.discard(value.key)

    async def _stage(self, stager: Stager, value: Value, reason: CliError) -> Value | None:
        key, payload = value.key, value.payload
        if has_member_ttls(payload):  # the set's commands would drop them
            self.unsupported.add(self.target.database, key, payload)
            return None
        is_small = len(payload) <= _SMALL_BYTES
        try:
            staged = await stager.stage(key, is_small=is_small, has_field_ttls=has_field_ttls(payload))
        except (CannotStageError, ReplyError) as failure:
            await stager.discard(key)
            await self._give_up(value, reason, failure)
            return None
        if has_unknown_type(payload):
            self.unsupported.unknown_encoding = key
        # With the payload's fingerprint, later runs and a move treat the key like any other.
        if is_small and (await self.source.dump([key])).payloads.get(key) == payload:
            return staged._replace(fingerprint=staged.fingerprint._replace(digest=value.fingerprint.digest))
        return staged

    async def _give_up(self, value: Value, reason: CliError, failure: CliError) -> None:
        """Leave a key out, or raise if the cause is one that the user must remove for the other keys too."""
        key = value.key
        code = failure.code if isinstance(failure, ReplyError) else ""
        if code == "OOM":
            raise refusal(key, str(failure))
        if isinstance(reason, RequestTooLargeError):
            raise reason
        if await self.source.read_expiry(key) is None:
            return
        is_format = KnownError.PAYLOAD_VERSION.matches(reason) or KnownError.PAYLOAD_FORMAT.matches(reason)
        if is_format and not isinstance(failure, ValueChangedError):
            self.unsupported.add(self.target.database, key, value.payload)
        elif code == "NOPERM":
            raise refusal(key, str(reason))
        else:
            self.unsupported.add_failure(
                self.target.database, key, f"RESTORE fails ({reason!s:.80})", failure
            )

    def restore_template(
        self, link: KeyClient, batch: Batch, keys: list[bytes], *, replace: bool
    ) -> Template:
        """Build the RESTORE commands for some keys of a batch, for the primary behind `link`."""
        payloads = self._convert(link, [batch.payloads[key] for key in keys])
        options = [b"REPLACE"] if replace else []
        ttls = batch.expiries
        if ttls and self._uses_unix_times:
            options.append(b"ABSTTL")
        elif ttls:
            ttls = {key: self.source.clock.ttl_ms(ttls[key]) for key in keys if key in ttls}
        return (b"RESTORE", keys, [b"%d" % ttls.get(key, 0) for key in keys], payloads, *options)

    def _convert(self, link: KeyClient, payloads: list[bytes]) -> list[bytes]:
        wanted = self.target.primary_at(link).format
        if wanted is None:
            return payloads
        from shoal.cli.transfer.conversion import convert  # it loads slowly, and Shoal needs none

        is_same = all(each and each.pads_listpacks == wanted.pads_listpacks for each in self.source.formats)
        return [convert(payload, wanted, has_same_listpacks=is_same) for payload in payloads]


def refusal(key: bytes, reply: Reply | str) -> ReplyError:
    return ReplyError(f"{reply!s} (writing {text_of(key)} to the target)")


def is_declined(error: CliError) -> bool:
    """Whether an error is about RESTORE or its payload, so that other commands may still write the key."""
    if isinstance(error, ReplyError):
        return error.code == "ERR" or KnownError.COMMAND_DENIED.matches(error)
    return isinstance(error, RequestTooLargeError)
