"""DEL, UNLINK, EXISTS, TOUCH, TYPE, RENAME, RENAMENX, COPY and MOVE.

`changed` counts a write and emits its keyspace event. `announce` emits a second event of the same write. An
error with `is_conflict` is due to the stored data, and does not stop an AOF's load.
"""

from __future__ import annotations

from typing import cast

from shoal.node.commands.call import Call
from shoal.node.commands.options import NO_SUCH_DATABASE, SYNTAX_ERROR, parse_database
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, all_keys, key_arg, key_at, one_key, token
from shoal.node.dataset.database import Database
from shoal.node.dataset.types.lazy_freeing import counts_as_lazy
from shoal.node.dataset.types.module_values import ModuleValue
from shoal.node.dataset.types.values import Value, copy_value, type_name
from shoal.node.resp.replies import OK, CommandError, Reply, Status

NO_SUCH_KEY = "ERR no such key"
SAME_OBJECT = "ERR source and destination objects are the same"
SUM_OF_SHARDS = ("request_policy:multi_shard", "response_policy:agg_sum")
SOME_KEYS = (key_arg(multiple=True),)
NONE = Status(b"none")


@command(
    "DEL",
    arity=-2,
    flags=Flag.WRITE,
    group="generic",
    since="1.0.0",
    complexity="O(N) for N keys, plus O(M) to free a collection of M elements.",
    summary="Deletes keys and returns how many existed.",
    keys=all_keys(KeyUse.RM | KeyUse.DELETE),
    arguments=SOME_KEYS,
    tips=SUM_OF_SHARDS,
)
def del_(call: Call, *keys: bytes) -> Reply:
    db = call.db
    deleted = 0
    for key in keys:
        # `delete` skips an expired key. One that is still stored, as on a writable replica, must go too.
        if db.delete(key) or db.delete_hidden(key):
            db.changed(key, "del")
            deleted += 1
    return deleted


@command(
    "UNLINK",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    group="generic",
    since="4.0.0",
    complexity="O(N) for N keys, plus O(M) to free a collection of M elements.",
    summary="Deletes keys and returns how many existed.",
    keys=all_keys(KeyUse.RM | KeyUse.DELETE),
    arguments=SOME_KEYS,
    tips=SUM_OF_SHARDS,
)
def unlink(call: Call, *keys: bytes) -> Reply:
    deleted = 0
    for key in keys:
        value = call.db.peek(key)
        # Only for `lazyfreed_objects` in INFO: count the values that Redis would free in the background.
        if value is not None and counts_as_lazy(value, call.encoding_limits):
            call.keyspace.lazily_freed += 1
        if call.db.delete(key) or call.db.delete_hidden(key):
            call.db.changed(key, "del")
            deleted += 1
    return deleted


@command(
    "EXISTS",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    group="generic",
    since="1.0.0",
    complexity="O(N) for N keys.",
    summary="Returns how many of the given keys exist, counting duplicates.",
    keys=all_keys(KeyUse.RO),
    arguments=SOME_KEYS,
    tips=SUM_OF_SHARDS,
    history=(("3.0.3", "Accepts more than one `key`."),),
)
def exists(call: Call, *keys: bytes) -> Reply:
    return sum(call.db.read_no_touch(key) is not None for key in keys)


@command(
    "TOUCH",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    group="generic",
    since="3.2.1",
    complexity="O(N) for N keys.",
    summary="Updates the last access of keys and returns how many exist.",
    keys=all_keys(KeyUse.RO),
    arguments=SOME_KEYS,
    tips=SUM_OF_SHARDS,
)
def touch(call: Call, *keys: bytes) -> Reply:
    return sum(call.db.read(key) is not None for key in keys)


@command(
    "TYPE",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    group="generic",
    since="1.0.0",
    complexity="O(1)",
    summary="Returns the type of a key's value.",
    keys=one_key(KeyUse.RO),
    arguments=(key_arg(),),
)
def type_(call: Call, key: bytes) -> Reply:
    value = call.db.read_no_touch(key)
    return NONE if value is None else Status(type_name(value))


# --- renaming ------------------------------------------------------------------------------------------


@command(
    "RENAME",
    arity=3,
    flags=Flag.WRITE | Flag.WRITES_OTHER_KEYS,  # see `ModuleValue.renaming`
    group="generic",
    since="1.0.0",
    complexity="O(1), plus O(M) to free an overwritten collection of M elements.",
    summary="Changes a key's name, replacing any key with the new name.",
    keys=(key_at(1, KeyUse.RW | KeyUse.ACCESS | KeyUse.DELETE), key_at(2, KeyUse.OW | KeyUse.UPDATE)),
    arguments=(key_arg(), key_arg("newkey", spec=1)),
)
def rename(call: Call, key: bytes, new_key: bytes) -> Reply:
    value = call.db.touch(key)
    if value is None:
        raise CommandError(NO_SUCH_KEY, is_conflict=True)
    if key != new_key:
        _rename(call.db, key, new_key, value)
    return OK


@command(
    "RENAMENX",
    arity=3,
    flags=Flag.WRITE | Flag.FAST | Flag.WRITES_OTHER_KEYS,
    group="generic",
    since="1.0.0",
    complexity="O(1)",
    summary="Changes a key's name unless the new name is taken.",
    keys=(key_at(1, KeyUse.RW | KeyUse.ACCESS | KeyUse.DELETE), key_at(2, KeyUse.OW | KeyUse.INSERT)),
    arguments=(key_arg(), key_arg("newkey", spec=1)),
    history=(("3.2.0", "Allows renaming a key to its own name."),),
)
def renamenx(call: Call, key: bytes, new_key: bytes) -> Reply:
    value = call.db.touch(key)
    if value is None:
        raise CommandError(NO_SUCH_KEY, is_conflict=True)
    if call.db.touch(new_key) is not None:
        return 0
    _rename(call.db, key, new_key, value)
    return 1


def _rename(db: Database, key: bytes, new_key: bytes, value: Value) -> None:
    """Move a value and its expiry to a new name, replacing any key there."""
    if isinstance(value, ModuleValue):
        # The value may update other keys that refer to it, as a time series does for its rules.
        value.renaming(db, key, new_key)
        value = cast(Value, db.stored(key))  # a change during a snapshot makes a copy
    expiry = db.expiry(key)
    db.delete(key)
    place(db, new_key, value, expiry)
    db.changed(key, "rename_from")
    db.announce(new_key, "rename_to")


def place(db: Database, key: bytes, value: Value, expiry: int | None) -> None:
    """Store a value under a key with the given expiry, replacing any old key. Call `changed` afterwards."""
    db.delete(key)  # so that the key counts as new: it emits `new`, and gets a fresh LFU counter
    db.set(key, value)
    if expiry is not None:
        db.set_expiry(key, expiry)


# --- copying and moving --------------------------------------------------------------------------------


@command(
    "COPY",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="generic",
    since="6.2.0",
    complexity="O(N) for N elements of a collection, O(1) for a string.",
    summary="Copies a key's value and expiry to another key.",
    keys=(key_at(1, KeyUse.RO | KeyUse.ACCESS), key_at(2, KeyUse.OW | KeyUse.UPDATE)),
    arguments=(
        key_arg("source"),
        key_arg("destination", spec=1),
        Arg("destination-db", "integer", token="DB", optional=True),
        token("REPLACE", optional=True),
    ),
)
def copy(call: Call, source: bytes, destination: bytes, *options: bytes) -> Reply:
    target = call.db
    replace = False
    rest = iter(options)
    for option in rest:
        match option.upper():
            case b"REPLACE":
                replace = True
            case b"DB" if (number := next(rest, None)) is not None:
                target = call.keyspace.databases[parse_database(number, len(call.keyspace.databases))]
                # In a cluster, only a client that may use SELECT has other databases.
                if target is not call.db and not call.has_databases:
                    raise CommandError(NO_SUCH_DATABASE)
            case _:
                raise CommandError(SYNTAX_ERROR)
    if target is call.db and source == destination:
        raise CommandError(SAME_OBJECT)
    value = call.db.read(source)
    if value is None or (not replace and target.touch(destination) is not None):
        return 0
    place(target, destination, copy_value(value), call.db.expiry(source))
    target.changed(destination, "copy_to")
    return 1


@command(
    "MOVE",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    group="generic",
    since="1.0.0",
    complexity="O(1)",
    summary="Transfers a key to another database unless it exists there.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE),
    arguments=(key_arg(), Arg("db", "integer")),
)
def move(call: Call, key: bytes, database: bytes) -> Reply:
    if not call.has_databases:  # false in a cluster, unless this client may use SELECT
        raise CommandError("ERR MOVE is not allowed in cluster mode")
    databases = call.keyspace.databases
    source = call.db
    target = databases[parse_database(database, len(databases))]
    if source is target:
        raise CommandError(SAME_OBJECT)
    value = source.touch(key)
    if value is None or target.touch(key) is not None:
        return 0
    expiry = source.expiry(key)
    source.delete(key)
    place(target, key, value, expiry)
    source.changed(key, "move_from")
    target.announce(key, "move_to")
    return 1
