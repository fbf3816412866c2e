"""Deletes the documents of FT.DROPINDEX DD in steps.

How it arises: a million deletions take seconds, and far longer while the index still follows them.
The rule: the command only lists the documents, and drops the index. A timer deletes them, and propagates each
deletion. The client waits for that, but the work does not depend on the client.
After a failover: replicas and the AOF get the start and the end. So they have the list too, and can go on.
They know no client's rules, so a drop that is limited to some keys stays on its node.
A list that nobody works on expires: the end never comes from a primary that has lost its own list, and a
failover weeks later must not delete what users have seen survive.

Each `Drop` has a list of keys in each database, `db.index_of(drop).keys`. A key leaves it when it is written
again (`index/doomed.py`). `drop.permits` is the client's ACL test, or None if it may delete all keys.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from shoal.node.modules.search.index.doomed import Drop
from shoal.node.modules.search.schema.catalog import Catalog, Entry, each_catalog, entry_to_query
from shoal.node.modules.search.words import Words
from shoal.plugin import OK, Call, CommandError, Database, Execute, Reply, Steps

BEGIN = b"_BEGINDD"
END = b"_ENDDD"
CARRIER = b"FT._DROPINDEXIFX", b"_NONE"
"""Carries `BEGIN` and `END` in the stream. A Redis replica ignores the options for an index that it lacks.

It would fail at a new command, or at a new option of FT.DROPINDEX.
"""
MAX_BYTES_AT_ONCE = 64 << 10
"""The documents of an index of this size are deleted by the command itself."""
STEP_NS = 2_000_000
MAX_KEYS_PER_STEP = 256
RESUMES_WITHIN_MS = 600_000


def needs_steps(call: Call, entry: Entry) -> bool:
    """Return whether an index's documents should be deleted by the timer, instead of by the command."""
    is_large = call.db.index_of(entry).memory_bytes() > MAX_BYTES_AT_ONCE
    return is_large and call.can_wait and call.is_primary and not call.is_replaying


def delete_documents(call: Call, keys: Iterable[bytes]) -> None:
    """Delete those of the keys that the client may write.

    Replicas get each deletion, because their index may be incomplete, and they know no client's rules.
    """
    for key in filter(call.key_filter(writes=True) or (lambda key: True), keys):
        delete_document(call, call.db, key)


def delete_document(call: Call, db: Database, key: bytes) -> bool:
    """Delete a key, and propagate that as DEL. Returns whether it existed."""
    if existed := db.delete(key):
        db.changed(key, "del")
        call.propagate(b"DEL", key)
    return existed


def begin(call: Call, entry: Entry, began_ms: int, *, of_all: bool = False) -> None:
    """Record an index's documents for deletion by the timer, and tell the replicas.

    Only keys that the client may write will be deleted, unless `of_all` is set. Replicas are not told of a
    drop that is limited in this way.
    """
    index = call.db.index_of(entry)
    drop = Drop(index, None if of_all or call.is_replaying else call.key_filter(writes=True), began_ms)
    call.module_data(Catalog).drops.append(drop)
    call.module_data_changed()
    # `module_data_changed` has just created the drop's empty lists.
    call.db.index_of(drop).keys = index.ids.copy()
    # With a list, even an empty one, the command is not propagated as it was typed.
    call.propagated = call.propagated or []
    if drop.permits is None:
        call.propagate_data(*CARRIER, BEGIN, entry.definition.name, b"%d" % began_ms)


def end(call: Call) -> None:
    """Forget all drops of the database, and tell the replicas that they have ended."""
    call.module_data(Catalog).drops.clear()
    call.module_data_changed()
    call.propagate_data(*CARRIER, END)


def follow(call: Call, words: Words) -> Reply:
    """Apply a `BEGIN` or an `END` of the stream."""
    if words.choice("the step", (BEGIN, END)) == END:
        end(call)
        return OK
    entry = entry_to_query(call, words.take("the index"))
    if entry:
        begin(call, entry, words.count("the time"))
    return OK


def _unfinished(call: Call) -> list[tuple[Drop, Database]]:
    """Return each drop with each database in which it still has keys to delete."""
    drops = call.module_data(Catalog).drops
    return [(drop, db) for drop in drops for db in call.databases_with(drop) if db.index_of(drop).keys]


def ft_doomed(call: Call) -> int:
    """Return the number of documents that drops have yet to delete."""
    return sum(len(db.index_of(drop).keys) for drop, db in _unfinished(call))


def until_deleted(call: Call) -> Steps:
    """Wait in steps until the timer has deleted all documents. Fails if this node becomes a replica."""
    while call.is_primary:
        if not _unfinished(call):
            return OK
        yield
    raise CommandError(
        "TRYAGAIN The index is dropped, but this node has become a replica during the deletions"
    )


def go_on(call: Call, execute: Execute) -> bool:
    """The timer that deletes the documents of dropped indexes. Returns whether it has taken a step.

    A step is refused while writes are paused, and is then tried again.
    """
    return any(_take_step(call, execute) for catalog in each_catalog(call) if catalog.drops)


def _take_step(call: Call, execute: Execute) -> bool:
    """Abandon the drops that must not go on, and on a primary run FT._DROPSTEP. Returns whether that ran.

    A drop is abandoned if nobody has worked on it for `RESUMES_WITHIN_MS`, or if it is limited to a client's
    keys and this node is now a replica.
    """
    for drop, db in _unfinished(call):
        is_private = drop.permits is not None and not call.is_primary  # the new primary knows nothing of it
        if is_private or call.now_ms > drop.active_ms + RESUMES_WITHIN_MS:
            db.index_of(drop).keys = {}
        elif call.is_primary:
            drop.active_ms = call.now_ms
    if not call.is_primary:
        return False
    # A timer writes only through a command, which works in the selected database. With no keys left,
    # that command ends the drops.
    if unfinished := _unfinished(call):
        call.db = unfinished[0][1]
    with suppress(CommandError):
        execute(b"FT._DROPSTEP")
        return True
    return False


def ft_dropstep(call: Call) -> Reply:
    """Delete some keys of the first unfinished drop, for at most `STEP_NS`. If none is left, end them all.

    Nothing is deleted unless the selected database is the one that has these keys.
    """
    unfinished = _unfinished(call)
    if not unfinished:
        end(call)
        return OK
    (drop, db) = unfinished[0]
    ends_ns = call.clock_ns() + STEP_NS
    keys = db.index_of(drop).keys
    for _ in range(min(len(keys), MAX_KEYS_PER_STEP) if db is call.db else 0):
        key, _ = keys.popitem()
        if drop.permits is None or drop.permits(key):
            delete_document(call, db, key)
        if not keys or call.clock_ns() > ends_ns:
            break
    return OK
