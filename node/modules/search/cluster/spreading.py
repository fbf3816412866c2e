"""Takes definitions to all shards.

A command changes its own node's catalog, and replies once every working primary has the new records.
Each primary also compares digests with the others, and sends them all of its records if any differs. That
reaches a shard that was down or has joined since.

A `Record` (`versions.py`) without a definition is a tombstone. The mode NOW sends a new change, and LATE
those that a shard may have missed. An index is *spread* if other shards have some of its documents, so those
of a whole database are not. `is_flushed` says that a record dates from before this node's last flush, and has
no documents here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from shoal.node.modules.search.cluster.queries import check_caught_up, check_version, version_words
from shoal.node.modules.search.cluster.versions import (
    ALIAS,
    INDEX,
    LATE,
    MODES,
    NOW,
    STAMPS,
    SYNC,
    Key,
    Record,
    Versions,
    adopt,
    all_records,
    contents,
    digest_of,
    is_flushed,
    keep_timestamps,
    next_timestamp,
    read_records,
    record_of,
    timestamps_of,
    to_words,
)
from shoal.node.modules.search.schema import defining, dropped_names, dropping, special_fields
from shoal.node.modules.search.schema.catalog import (
    Catalog,
    Entry,
    check_built,
    check_shared,
    inherits_indexes,
    is_spread,
)
from shoal.node.modules.search.schema.create_arguments import parse_definition
from shoal.node.modules.search.words import Words
from shoal.plugin import OK, Answers, Call, CommandError, Execute, Reply, ShardQuery

WAIT_MS = 2000
"""How long a command waits for a silent shard."""
COMPARE_EVERY_MS = 1000
COMPARE_MS_PER_SHARD = 100
"""A large cluster compares less often, so that a node gets at most ten requests a second."""


def _define(change: Callable[..., Reply], call: Call, *arguments: bytes) -> Reply:
    """Run a command of `defining.py` on this node, and send the records that it has changed to all shards.

    A replayed command is not sent, since its primary has done that.
    """
    if not is_spread(call) or call.is_replaying:
        return change(call, *arguments)
    before = contents(call)
    change(call, *arguments)
    after = contents(call)
    records = []
    replaces = change is defining.ft_restore
    for key in before | after:
        if before.get(key) is not after.get(key):
            record = record_of(call, *key)
            # FT.ALTER keeps the timestamp. See `versions.py`.
            is_altered = record.kind == INDEX and key in before and key in after and not replaces
            records.append(record if is_altered else record._replace(timestamp=next_timestamp(call, *key)))
    keep_timestamps(call, records, NOW)
    return _send(call, records, NOW)


ft_restore = partial(_define, defining.ft_restore)
ft_alter = partial(_define, defining.ft_alter)
ft_aliasadd = partial(_define, defining.ft_aliasadd)
ft_aliasupdate = partial(_define, defining.ft_aliasupdate)
ft_aliasdel = partial(_define, defining.ft_aliasdel)
ft_create_if_new = partial(_define, defining.ft_create_if_new)
ft_alter_if_new = partial(_define, defining.ft_alter_if_new)
ft_aliasadd_if_new = partial(_define, defining.ft_aliasadd_if_new)
ft_aliasdel_if_present = partial(_define, defining.ft_aliasdel_if_present)


def ask_primaries(
    call: Call, command: Sequence[bytes], part: Callable[[], Reply], merge: Callable[[Answers], Reply]
) -> Reply:
    """Run `command` on each working primary, with or without slots, and merge the answers that arrive.

    This node is asked like the others. Only if it is alone, or the client cannot wait, does `part` run
    instead.
    """
    return call.ask_shards(ShardQuery(command, part, merge, WAIT_MS, allows_partial=True, by_slot=False))


def _send(
    call: Call, records: Sequence[Record], mode: bytes, merge: Callable[[Answers], Reply] = lambda _: OK
) -> Reply:
    """Make every primary adopt these records, and merge their answers."""
    return ask_primaries(call, (SYNC, mode, *to_words(records)), partial(adopt, call, records, mode), merge)


def ft_sync(call: Call, *arguments: bytes) -> Reply:
    """Adopt the records that another node sends, or with the mode STAMPS only note their timestamps.

    Shortly after a flush, LATE records are ignored, so that no index returns amid a flush of all shards.
    """
    check_shared(call)
    words = Words(arguments)
    mode = words.choice("the mode", MODES)
    records = list(read_records(words))
    versions = call.module_data(Versions)
    if mode == STAMPS:
        keep_timestamps(call, records, mode)
    elif mode == NOW or call.is_replaying or not versions.awaits_other_flushes(call.steady_ms):
        adopt(call, records, mode)
    return OK


# --- FT.DROPINDEX DD: the shards list the documents, drop the index, and are waited for ---------------


def ft_dropindex(call: Call, name: bytes, *options: bytes) -> Reply:
    """Drop an index on all shards. With DD, each shard first lists or deletes its documents.

    A whole database without indexes of its own drops that of database 0, unless it has itself dropped one
    with this name.
    """
    may_inherit = inherits_indexes(call) and name not in call.module_data(dropped_names.DroppedNames).names
    if may_inherit and (inherited := call.shared_data(Catalog).find(call, name)):
        return _drop_inherited(call, inherited, options)
    entry = call.module_data(Catalog).find(call, name)
    drop = partial(_define, defining.ft_dropindex, call, name)
    if (
        entry is None
        or defining.modes_of(call, entry, options) != [b"DD"]
        or not is_spread(call)
        or call.is_replaying
    ):
        return drop(*options)
    command = b"FT._DELETEDOCS", *version_words(call, entry)
    if not call.can_wait:  # a single shard, or an error
        return call.ask_shards(
            # A transaction or script cannot wait. A single shard runs the merge at once, which does the
            # whole drop. With further shards, this fails before anything is deleted.
            ShardQuery(command, partial(check_caught_up, call, entry), lambda _: drop(b"DD"))
        )
    part = partial(_begin_deleting, call, entry)
    return call.ask_shards(ShardQuery(command, part, lambda _: _drop_everywhere(call, entry.definition.name)))


def _drop_inherited(call: Call, entry: Entry, options: tuple[bytes, ...]) -> Reply:
    """Drop an index of database 0 from a whole database. DD deletes only the whole database's documents."""
    in_steps = False
    if defining.parse_drop_modes(options) == [b"DD"]:
        check_built(call, entry)
        in_steps = dropping.needs_steps(call, entry)
        _begin_deleting(call, entry)
    records = _tombstones(call, entry.definition.name)
    # `adopt` changes the selected database's catalog, and the index is in that of database 0.
    selected = call.db
    call.db = call.keyspace.databases[0]
    try:
        adopt(call, records, NOW)
    finally:
        call.db = selected
    return _send(call, records, NOW, lambda _: _await_deletions(call) if in_steps else OK)


def ft_dropindex_if_present(call: Call, name: bytes, *options: bytes) -> Reply:
    """Run FT._DROPINDEXIFX, which drops an index if it exists.

    In a replication stream or an AOF, its options may instead carry a record (see `dropping.CARRIER`).
    """
    if call.is_replaying and options[:1] in ((dropping.BEGIN,), (dropping.END,)):
        return dropping.follow(call, Words(options))
    if call.is_replaying and options[:1] == (special_fields.ADD_FIELD,):
        return special_fields.follow(call, Words(options[1:]))
    if call.is_replaying and options[:1] == (dropped_names.SET_NAMES,):
        return dropped_names.restore(call, options[1:])
    return OK if call.module_data(Catalog).find(call, name) is None else ft_dropindex(call, name, *options)


def ft_deletedocs(call: Call, *version: bytes) -> Reply:
    """Start to delete this shard's documents of the index that another node is dropping."""
    # Another node is asking, so `ask_shards` runs only `part`, and reports the slots that it has covered.
    part = partial(_begin_deleting, call, check_version(call, Words(version)))
    return call.ask_shards(ShardQuery((b"FT._DELETEDOCS", *version), part, lambda answers: OK))


def _begin_deleting(call: Call, entry: Entry) -> None:
    """Delete this shard's documents of an index: at once, or by the timer if they are many."""
    check_caught_up(call, entry)
    if dropping.needs_steps(call, entry):
        dropping.begin(call, entry, call.now_ms)
    else:
        dropping.delete_documents(call, list(call.db.index_of(entry).ids))


def _drop_everywhere(call: Call, name: bytes) -> Reply:
    """Drop an index on all shards, and wait until they have deleted its documents.

    This runs in a merge, which cannot write. So this node gets the records as the others do.
    """

    def merge(answers: Answers) -> Reply:
        if not answers:
            raise CommandError("TRYAGAIN The documents are deleted, but no shard could drop the index")
        return _await_deletions(call)

    return _send(call, _tombstones(call, name), NOW, merge)


def _tombstones(call: Call, name: bytes) -> list[Record]:
    """Return the records that drop an index and its aliases."""
    keys = [(INDEX, name), *((ALIAS, alias) for alias in call.shared_data(Catalog).aliases_of(name))]
    return [Record(*key, next_timestamp(call, *key)) for key in keys]


def _await_deletions(call: Call) -> Reply:
    """Ask the primaries again and again, until none has documents left to delete.

    A shard that fails now goes on by itself.
    """

    def merge(counts: Answers) -> Reply:
        """Reply if no shard has documents left, and otherwise ask again."""
        if None in counts:  # from `part`, which runs if this node is alone
            return call.run_in_steps(dropping.until_deleted(call))
        # The shards answer for database 0. A whole database is on this node.
        is_deleting = dropping.ft_doomed(call) > 0 if call.has_own_data else any(counts)
        return _await_deletions(call) if is_deleting else OK

    return ask_primaries(call, (b"FT._DOOMED",), lambda: None, merge)


# --- shards that have missed a change ----------------------------------------------------------------


def compare_with_shards(call: Call, execute: Execute) -> None:
    """The anti-entropy timer: compare digests with all primaries, and send all records if any differs.

    It also drops the indexes that have come back after a flush, if every shard turns out to be flushed.
    """
    if not is_spread(call):
        return
    versions = call.module_data(Versions)
    now_ms = call.steady_ms
    if call.is_primary and not call.has_slots:
        versions.at_flush = None  # that was no flush of a shard, even if this node becomes one
    if versions.awaits_other_flushes(now_ms) or not call.is_primary or now_ms < versions.next_comparison_ms:
        return
    if versions.is_empty() and call.module_data(Catalog).is_empty():
        return

    def send_all(_: object = None) -> Reply:
        return _send(call, all_records(call), LATE)

    def merge(digests: Answers) -> Reply:
        """Schedule the next comparison, and send all records if some digest differs from this node's."""
        versions.next_comparison_ms = now_ms + max(COMPARE_EVERY_MS, COMPARE_MS_PER_SHARD * len(digests))
        if set(digests) <= {digest_of(call)}:
            return None
        # Clients flush no primary without slots, so it must not bring back what all shards have lost.
        return send_all() if call.has_slots else _drop_if_all_are_flushed(call, contents(call), send_all)

    # Hold off the next round while this one waits for answers. `merge` sets the real time.
    versions.next_comparison_ms = now_ms + WAIT_MS
    ask_primaries(call, (b"FT._DIGEST",), partial(digest_of, call), merge)
    if returned := [key for key in contents(call) if is_flushed(call, key)]:
        _drop_if_all_are_flushed(call, returned, lambda dropped: None)


def ft_digest(call: Call) -> Reply:
    return digest_of(call)


# --- a flush of all shards ---------------------------------------------------------------------------


def ft_create(call: Call, *arguments: bytes) -> Reply:
    """Create an index on all shards.

    An index of that name which came back amid a flush of all shards is no obstacle. It is dropped first,
    without waiting for the timer.
    """
    name = arguments[0]
    may_ask = is_spread(call) and call.can_wait and not call.db.index
    if not (may_ask and name in call.module_data(Catalog).entries and is_flushed(call, (INDEX, name))):
        return _define(defining.ft_create, call, *arguments)

    def create(dropped: list[Record]) -> Reply:
        """Create the index on all shards, provided that its predecessor has been dropped."""
        if not dropped:
            raise CommandError("Index already exists")
        definition = defining.with_usual_paths(call, parse_definition(arguments, is_strict=True), 0)
        defining.check_may_define(call, definition)
        record = Record(INDEX, name, next_timestamp(call, INDEX, name), definition.arguments()[1:])
        return _send(call, [record], NOW)

    return _drop_if_all_are_flushed(call, [(INDEX, name)], create)


def _drop_if_all_are_flushed(call: Call, keys: Iterable[Key], then: Callable[[list[Record]], Reply]) -> Reply:
    """Drop those of the indexes and aliases that every shard has flushed, and pass the records to `then`.

    A shard that is down, or too old to know FT._FLUSHED, gives no answer, and so keeps the indexes.
    """
    timestamps = timestamps_of(call, keys)

    def merge(answers: Answers) -> Reply:
        """Send a tombstone for each key that all shards with slots have flushed at this timestamp."""
        shards = [set(map(tuple, answer)) for answer in answers if answer is not None]
        flushed = set.intersection(*shards) if shards and answers.is_complete else ()
        # The least timestamp that wins, so that an index that has been created again stays.
        records = [
            Record(*key, timestamp + 1)
            for key, timestamp in timestamps.items()
            if (*key, timestamp) in flushed
        ]
        return _send(call, records, NOW, lambda answers: then(records)) if records else then([])

    return ask_primaries(call, (b"FT._FLUSHED",), partial(ft_flushed, call), merge)


def ft_flushed(call: Call) -> Reply:
    """Return the kind, name and timestamp of each record that this shard has flushed.

    A node without slots returns None.
    """
    if not call.has_slots:
        return None  # it has no say
    timestamps = timestamps_of(call, [*call.module_data(Versions).timestamps, *contents(call)])
    return [[*key, timestamp] for key, timestamp in timestamps.items() if is_flushed(call, key)]
