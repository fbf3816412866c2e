"""Puts a query to all shards, and sees to it that they use the same definition."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from shoal.node.modules.search.cluster.versions import INDEX, Versions
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.schema.catalog import Catalog, Entry, is_spread
from shoal.node.modules.search.words import Words, shown
from shoal.plugin import Answers, Call, CommandError, Reply, ShardQuery

PARTIAL_WARNING = b"Some shards have not answered"
NETWORK_MS = 500
"""How much longer than a query's TIMEOUT the shards are waited for."""

_DEFAULTS = Options()
_UNKNOWN_COMMAND = "Bad arguments for the command: Unknown argument"
_SHORT_MS = 1000
"""A shard is always given longer than this to answer."""


class InSteps(NamedTuple):
    """Describes a query whose parts run in steps."""

    former: Sequence[bytes] | None
    """The command for a shard of an earlier release, if that needs another."""
    timeout_ms: int
    """From the query or the directive."""


def ask_shards(
    call: Call,
    entry: Entry,
    command: Sequence[bytes],
    part: Callable[[], Any],
    merge: Callable[[Answers], Reply],
    options: Options = _DEFAULTS,
    in_steps: InSteps | None = None,
) -> Reply:
    """`command` lacks the name of the index."""
    if not is_spread(call):
        return merge(Answers([part()]))

    def merge_and_warn(answers: Answers) -> Reply:
        reply = merge(answers)
        results = reply[0] if isinstance(reply, list) else reply  # it may come with a cursor
        if not answers.is_complete and isinstance(results, dict) and b"warning" in results:
            results[b"warning"] = [PARTIAL_WARNING]
        return reply

    head = b"FT._SHARD", *version_words(call, entry)
    timeout_ms = options.timeout_ms + NETWORK_MS if options.timeout_ms else 0
    allows_partial = options.allows_some_shards and not options.needs_all_shards
    query = ShardQuery((*head, *command), part, merge_and_warn, timeout_ms, allows_partial)
    if in_steps is not None:
        former = None if in_steps.former is None else (_UNKNOWN_COMMAND, (*head, *in_steps.former))
        is_patient = not timeout_ms and not 0 < in_steps.timeout_ms <= _SHORT_MS
        query = replace(query, may_be_long=True, is_patient=is_patient, former=former)
    return call.ask_shards(query)


def version_words(call: Call, entry: Entry) -> tuple[bytes, ...]:
    """Name an index for `check_version`. Other shards need not know its aliases."""
    definition = entry.definition
    stamp = call.module_data(Versions).stamps.get((INDEX, definition.name), 0)
    return definition.name, definition.fingerprint, b"%d" % stamp, b"%d" % len(definition.fields)


def check_version(call: Call, words: Words) -> Entry:
    """Return the index that another node names. TRYAGAIN makes that node wait for this one."""
    name, fingerprint = words.take("the index"), words.take("the fingerprint")
    stamp, field_count = words.count("the stamp"), words.count("the number of fields")
    entry = call.module_data(Catalog).entries.get(name)
    own_stamp = call.module_data(Versions).stamps.get((INDEX, name), 0)
    if entry is None or entry.definition.fingerprint != fingerprint:
        if own_stamp > stamp:
            raise CommandError(f"{shown(name)}: no such index")
        if entry is None or own_stamp < stamp or len(entry.definition.fields) <= field_count:
            raise CommandError(f"TRYAGAIN a shard lacks the latest definition of {shown(name)}")
    return entry


def check_caught_up(call: Call, entry: Entry) -> None:
    """Clients may have seen this index complete, so a shard that got it late must not answer with a part."""
    late, name = call.module_data(Versions).late, entry.definition.name
    if name in late:
        if call.db.index_progress(entry) < 1:
            raise CommandError(f"TRYAGAIN a shard is still building the index {shown(name)}")
        late.remove(name)
