"""Puts a query to all shards, and sees to it that they use the same definition.

A definition's version is the timestamp of its creation (`versions.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from shoal.node.modules.search.cluster.versions import INDEX, Versions
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.schema.catalog import Catalog, Entry, is_spread
from shoal.node.modules.search.words import Words, shown
from shoal.plugin import Answers, Call, CommandError, Reply, ShardQuery

PARTIAL_WARNING = b"Some shards have not answered"
NETWORK_MS = 500
"""How much longer than a query's TIMEOUT the shards are waited for."""

_DEFAULTS = Options()
_SHORT_MS = 1000
"""A shard is always given longer than this to answer."""


def ask_shards(
    call: Call,
    entry: Entry,
    command: Sequence[bytes],
    part: Callable[[], Any],
    merge: Callable[[Answers], Reply],
    options: Options = _DEFAULTS,
    steps_timeout_ms: int | None = None,
) -> Reply:
    """Run a query on all shards, and return what `merge` makes of their answers.

    `part` computes this node's answer. The others get `command`, which lacks the name of the index, within
    FT._SHARD. If the index is not spread over shards, only `part` runs. Within FT._SHARD, this returns the
    result of `part` to the node that asks, and `merge` does not run.

    A query whose parts run in steps passes its time limit, from TIMEOUT or the directive, as
    `steps_timeout_ms`.
    """
    if not is_spread(call):
        return merge(Answers([part()]))

    def merge_and_warn(answers: Answers) -> Reply:
        """Merge the answers, and add a warning to a RESP3 reply if some are missing."""
        reply = merge(answers)
        results = reply[0] if isinstance(reply, list) else reply  # it may come with a cursor
        if not answers.is_complete and isinstance(results, dict) and b"warning" in results:
            results[b"warning"] = [PARTIAL_WARNING]
        return reply

    head = b"FT._SHARD", *version_words(call, entry)
    timeout_ms = options.timeout_ms + NETWORK_MS if options.timeout_ms else 0
    allows_partial = options.allows_some_shards and not options.needs_all_shards
    query = ShardQuery((*head, *command), part, merge_and_warn, timeout_ms, allows_partial)
    if steps_timeout_ms is not None:
        # A query without a TIMEOUT of its own may take long, unless the directive sets a short limit.
        # `is_patient` extends the wait for shards that are still at work.
        is_patient = not timeout_ms and not 0 < steps_timeout_ms <= _SHORT_MS
        query = replace(query, may_be_long=True, is_patient=is_patient)
    return call.ask_shards(query)


def version_words(call: Call, entry: Entry) -> tuple[bytes, ...]:
    """Return an index's name, the hash of its definition, its timestamp and its number of fields.

    `check_version` reads them on another shard. That need not know the aliases, so this has the real name.
    """
    definition = entry.definition
    timestamp = call.module_data(Versions).timestamps.get((INDEX, definition.name), 0)
    return definition.name, definition.fingerprint, b"%d" % timestamp, b"%d" % len(definition.fields)


def check_version(call: Call, words: Words) -> Entry:
    """Read what `version_words` has written, and return that index if this node's version can serve.

    It can if it is equal, or has the same timestamp and further fields. If this node has a later one, the
    index no longer exists. Otherwise this node is behind, and TRYAGAIN makes the other one wait for it.
    """
    name = words.take("the index")
    fingerprint = words.take("the fingerprint")
    timestamp = words.count("the stamp")
    field_count = words.count("the number of fields")
    entry = call.module_data(Catalog).entries.get(name)
    own_timestamp = call.module_data(Versions).timestamps.get((INDEX, name), 0)
    if entry is None or entry.definition.fingerprint != fingerprint:
        if own_timestamp > timestamp:
            raise CommandError(f"{shown(name)}: no such index")
        if entry is None or own_timestamp < timestamp or len(entry.definition.fields) <= field_count:
            raise CommandError(f"TRYAGAIN a shard lacks the latest definition of {shown(name)}")
    return entry


def check_caught_up(call: Call, entry: Entry) -> None:
    """Raise TRYAGAIN while this shard is building an index that it got later than the others.

    Clients may have seen that index complete, so the shard must not answer with a part.
    """
    late = call.module_data(Versions).late
    name = entry.definition.name
    if name in late:
        if call.db.index_progress(entry) < 1:
            raise CommandError(f"TRYAGAIN a shard is still building the index {shown(name)}")
        late.remove(name)
