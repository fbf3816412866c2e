"""Write DUMP payloads with RESTORE, each in the format of the primary that gets it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.dataset import Batch, Dataset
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


class Written(NamedTuple):
    """What became of a batch."""

    incarnations: dict[bytes, str]
    """The keys that were written, each with the incarnation of the primary that confirmed it."""
    existing: list[bytes]
    unsupported: list[bytes]
    refusals: list[ReplyError]
    read_back: list[Column]


class PayloadWriter:
    """Writes batches that were read from `source`. It sends no command there.

    A key expires at the same Unix time if the clocks agree, or with `keeps_times`. If not, it keeps its TTL.
    """

    def __init__(self, source: Dataset, target: Dataset, *, keeps_times: bool = False) -> None:
        self.source = source
        self.target = target
        self._keeps_times = keeps_times
        self.unsupported = Unsupported()

    async def write(self, batch: Batch, *, replace: bool, read_back: Sequence[bytes] = ()) -> Written:
        """Write a batch. The commands named in `read_back` run on each key right after its RESTORE."""
        incarnations: dict[bytes, str] = {}

        def build(link: KeyClient, keys: Sequence[bytes]) -> list[Sequence[Command]]:
            incarnations.update(dict.fromkeys(keys, self.target.primary_at(link).incarnation))
            reads = [[(name, key) for key in keys] for name in read_back]
            return [self.commands(link, batch, keys, replace=replace), *reads]

        if batch.expiries and not self._keeps_times:
            await self.target.clock.synchronize(next(iter(batch.expiries)))
        outcomes, *columns = await self.target.call_columns(batch.keys, build, 1 + len(read_back))
        written = Written(incarnations, [], [], [], columns)
        for key, outcome in outcomes.items():
            if outcome == b"OK":
                continue
            del incarnations[key]
            if isinstance(outcome, ReplyError) and outcome.code == "BUSYKEY":
                written.existing.append(key)
            elif _is_unsupported(outcome):
                written.unsupported.append(key)
                self.unsupported.add(self.target.database, key, batch.payloads[key])
            else:
                written.refusals.append(refusal(key, outcome))
        return written

    def commands(
        self, link: KeyClient, batch: Batch, keys: Sequence[bytes], *, replace: bool
    ) -> list[Command]:
        """Build the RESTORE commands for some keys of a batch, for the primary behind `link`."""
        payloads = self._convert(link, [batch.payloads[key] for key in keys])
        options = [b"REPLACE"] if replace else []
        ttls = batch.expiries
        if ttls and (self._keeps_times or self.source.clock.agrees_with(self.target.clock)):
            options.append(b"ABSTTL")
        elif ttls:
            ttls = {key: self.source.clock.ttl_ms(ttls[key]) for key in keys if key in ttls}
        return [
            (b"RESTORE", key, ttls.get(key, b"0"), payload, *options)
            for key, payload in zip(keys, payloads, strict=True)
        ]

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
