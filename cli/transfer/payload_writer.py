"""Write DUMP payloads, each in the format of the primary that gets it. Plain strings go as SET."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Pipeline
from shoal.cli.network.command_table import CommandTable, Template
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.dataset import Batch, Dataset
from shoal.cli.transfer.plain_strings import plain_strings
from shoal.cli.transfer.router import Column
from shoal.support.error_texts import KnownError

_KEYS_PRINTED = 10
_KEYS_LISTED = 1000


class Unsupported:
    """The keys whose values the target cannot hold. Only the first are kept by name."""

    def __init__(self) -> None:
        self.total = 0
        self._reasons: dict[tuple[int, bytes], str] = {}

    def add(self, database: int, key: bytes, payload: bytes) -> None:
        from shoal.cli.transfer.conversion import describe  # it loads slowly

        if (database, key) in self._reasons:
            return
        self.total += 1
        if len(self._reasons) < _KEYS_LISTED:
            self._reasons[database, key] = describe(payload)

    def report(self, printer: Printer) -> None:
        for (_, key), reason in sorted(self._reasons.items())[:_KEYS_PRINTED]:
            printer.error(f"The target cannot hold {text_of(key)}, which is {reason}")
        if self.total:
            printer.error(f"Left out {count(self.total, 'key')} that the target cannot hold")

    def fields(self) -> dict[str, Json]:
        names = [text_of(key) for _, key in sorted(self._reasons)]
        return {"unsupported_keys": self.total, "unsupported": names}


@dataclass(slots=True)
class Written:
    """What became of a batch."""

    incarnations: dict[bytes, str] = field(default_factory=dict)
    """The keys that were written, each with the incarnation of the primary that confirmed it."""
    existing: list[bytes] = field(default_factory=list)
    unsupported: list[bytes] = field(default_factory=list)
    refusals: list[ReplyError] = field(default_factory=list)
    read_back: list[Column] = field(default_factory=list)
    """The replies for the keys that needed RESTORE. The others have exactly the source's value and expiry."""


class PayloadWriter:
    """Writes batches that were read from `source`. It sends no command there.

    A key expires at the same Unix time if the clocks agree, or with `keeps_times`. If not, it keeps its TTL.
    """

    def __init__(self, source: Dataset, target: Dataset, *, keeps_times: bool = False) -> None:
        self.source = source
        self.target = target
        self._keeps_times = keeps_times
        self._may_set = True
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
            elif _is_unsupported(outcome):
                written.unsupported.append(key)
                self.unsupported.add(self.target.database, key, batch.payloads[key])
            else:
                written.refusals.append(refusal(key, outcome))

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


def refusal(key: bytes, reply: Reply) -> ReplyError:
    return ReplyError(f"{reply!s} (writing {text_of(key)} to the target)")


def _is_unsupported(reply: Reply) -> bool:
    errors = (KnownError.PAYLOAD_VERSION, KnownError.PAYLOAD_FORMAT)
    return isinstance(reply, ReplyError) and any(error.matches(reply) for error in errors)
