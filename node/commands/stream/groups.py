"""XGROUP, which manages consumer groups and their consumers.

`changed_unwatched` records a write that does not trigger WATCH. An error with `is_conflict` is due to the
stored data, and does not stop an AOF's load. `is_replaying` is set for a command from the primary or the AOF.
"""

from __future__ import annotations

from shoal.node.commands.call import Call
from shoal.node.commands.help import help_command
from shoal.node.commands.origins import Origin
from shoal.node.commands.registry import command, container
from shoal.node.commands.spec import Arg, Flag, KeyUse, key_arg, key_at, one_of
from shoal.node.commands.stream.deliveries import add_consumer
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.stream_ids import parse_id, parse_strict_id
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import OK, CommandError, Reply, quoted

_GROUP = (key_arg(), Arg("groupname"))
_CONSUMER = (*_GROUP, Arg("consumername"))
_ID = one_of("id", Arg("id"), Arg("new_id", "pure-token", token="$"))
_BEFORE_7_0 = "ERR Unknown subcommand or wrong number of arguments for '{subcommand}'. Try XGROUP HELP."
_ENTRIES_READ = Arg(
    "entries_read",
    "integer",
    token="ENTRIESREAD",
    optional=True,
    origin=Origin(redis="7.0.0", error=_BEFORE_7_0),
)
_INSERT = (key_at(2, KeyUse.RW | KeyUse.INSERT),)
_DELETE = (key_at(2, KeyUse.RW | KeyUse.DELETE),)
NO_KEY = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the"
    " MKSTREAM option to create an empty stream automatically."
)

container(
    "XGROUP", group="stream", since="5.0.0", summary="Groups the subcommands that manage consumer groups."
)
help_command("XGROUP", since="5.0.0")


@command(
    "XGROUP|CREATE",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="stream",
    since="5.0.0",
    complexity="O(1)",
    summary="Adds a consumer group that starts reading after an id.",
    keys=_INSERT,
    arguments=(*_GROUP, _ID, Arg("mkstream", "pure-token", token="MKSTREAM", optional=True), _ENTRIES_READ),
    history=(("7.0.0", "Accepts `ENTRIESREAD`."),),
)
def xgroup_create(call: Call, key: bytes, name: bytes, last_id: bytes, *args: bytes) -> Reply:
    """Create a group, and with MKSTREAM also its stream. Only a new stream triggers WATCH."""
    options = _parse_options(call, args, "CREATE")
    stream = call.db.change_as(key, Stream)
    if stream is None and not options.make_stream:
        raise CommandError(NO_KEY, is_conflict=True)
    if last_id == b"$":
        start = 0 if stream is None else stream.last_id
    else:
        start = parse_strict_id(last_id)
    if stream is None:
        stream = Stream()
        stream.groups[name] = ConsumerGroup(start, options.entries_read)
        call.db.set(key, stream)
        call.db.changed(key, "xgroup-create")
    elif name in stream.groups:
        raise CommandError("BUSYGROUP Consumer Group name already exists")
    else:
        stream.groups[name] = ConsumerGroup(start, options.entries_read)
        call.db.changed_unwatched(key, "xgroup-create")
    group = stream.groups[name]
    if _cap_entries_read(call, stream, group) or options.has_repeats:
        _propagate_result(call, group, b"CREATE", key, name, last_id, b"MKSTREAM")
    return OK


@command(
    "XGROUP|SETID",
    arity=-5,
    flags=Flag.WRITE,
    group="stream",
    since="5.0.0",
    complexity="O(1)",
    summary="Moves a consumer group's read position to an id.",
    keys=(key_at(2, KeyUse.RW | KeyUse.UPDATE),),
    arguments=(*_GROUP, _ID, _ENTRIES_READ),
    history=(("7.0.0", "Accepts `ENTRIESREAD`."),),
)
def xgroup_setid(call: Call, key: bytes, name: bytes, last_id: bytes, *args: bytes) -> Reply:
    options = _parse_options(call, args, "SETID")
    stream = _existing_stream(call, key)
    group = _existing_group(stream, key, name)
    group.last_id = stream.last_id if last_id == b"$" else parse_id(last_id)
    group.entries_read = options.entries_read
    if _cap_entries_read(call, stream, group) or options.has_repeats:
        _propagate_result(call, group, b"SETID", key, name, last_id)
    call.db.changed_unwatched(key, "xgroup-setid")
    return OK


@command(
    "XGROUP|DESTROY",
    arity=4,
    flags=Flag.WRITE,
    group="stream",
    since="5.0.0",
    complexity="O(N) for N entries pending in the group.",
    summary="Removes a consumer group and its pending entries.",
    keys=_DELETE,
    arguments=_GROUP,
)
def xgroup_destroy(call: Call, key: bytes, name: bytes) -> Reply:
    stream = _existing_stream(call, key)
    if stream.groups.pop(name, None) is None:
        return 0
    call.db.changed(key, "xgroup-destroy")  # wakes the clients that are blocked on the group
    return 1


@command(
    "XGROUP|CREATECONSUMER",
    arity=5,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="stream",
    since="6.2.0",
    complexity="O(1)",
    summary="Adds a consumer to a group.",
    keys=_INSERT,
    arguments=_CONSUMER,
)
def xgroup_createconsumer(call: Call, key: bytes, name: bytes, consumer: bytes) -> Reply:
    group = _existing_group(_existing_stream(call, key), key, name)
    if consumer in group.consumers:
        return 0
    add_consumer(call, key, group, consumer)
    return 1


@command(
    "XGROUP|DELCONSUMER",
    arity=5,
    flags=Flag.WRITE,
    group="stream",
    since="5.0.0",
    complexity="O(N*log(P)) for N pending entries of the consumer and P of the group.",
    summary="Removes a consumer and its pending entries.",
    keys=_DELETE,
    arguments=_CONSUMER,
)
def xgroup_delconsumer(call: Call, key: bytes, name: bytes, consumer: bytes) -> Reply:
    group = _existing_group(_existing_stream(call, key), key, name)
    found = group.consumers.get(consumer)
    if found is None:
        return 0
    dropped = group.delete_consumer(found)
    call.db.changed_unwatched(key, "xgroup-delconsumer")
    return dropped


class _Options:
    """The options of CREATE and SETID."""

    make_stream = False
    entries_read: int | None = None
    has_repeats: bool = False
    """Whether an option was given twice. A replica that runs Redis could refuse such a command."""


def _cap_entries_read(call: Call, stream: Stream, group: ConsumerGroup) -> bool:
    """Lower ENTRIESREAD to the number of entries that were ever added, so that the lag is not negative.

    Returns whether it was too high. Replicas take any number, to stay equal to an older primary.
    """
    if (group.entries_read or 0) <= stream.entries_added or call.is_replaying:
        return False
    group.entries_read = stream.entries_added
    return True


def _propagate_result(call: Call, group: ConsumerGroup, *subcommand: bytes) -> None:
    """Replicate an XGROUP subcommand with the group's resulting ENTRIESREAD, instead of the given options."""
    entries_read = -1 if group.entries_read is None else group.entries_read
    call.propagate(b"XGROUP", *subcommand, b"ENTRIESREAD", b"%d" % entries_read)


def _parse_options(call: Call, args: tuple[bytes, ...], subcommand: str) -> _Options:
    """Parse ENTRIESREAD, and for CREATE also MKSTREAM. An ENTRIESREAD of -1 means unknown."""
    options = _Options()
    if not args:
        return options
    options.has_repeats = len({arg.upper() for arg in args}) < len(args)
    rest = iter(args)
    for arg in rest:
        name = arg.upper()
        if name == b"MKSTREAM" and subcommand == "CREATE":
            options.make_stream = True
        elif name == b"ENTRIESREAD" and (count := next(rest, None)) is not None:
            read = require_integer(count)
            if read < -1 and not call.is_replaying:  # Redis 7.0 propagates a counter that has overflowed
                raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
            options.entries_read = None if read < 0 else read
        else:
            raise CommandError(
                f"ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try XGROUP HELP."
            )
    return options


def _existing_stream(call: Call, key: bytes) -> Stream:
    stream = call.db.change_as(key, Stream)
    if stream is None:
        raise CommandError(NO_KEY, is_conflict=True)
    return stream


def _existing_group(stream: Stream, key: bytes, name: bytes) -> ConsumerGroup:
    group = stream.groups.get(name)
    if group is None:
        raise CommandError(
            b"NOGROUP No such consumer group '%b' for key name '%b'" % (quoted(name), quoted(key))
        )
    return group
