"""A plug-in with commands that fail half way, and one that makes parts of the node fail."""

from __future__ import annotations

import trio

from shoal.node.commands.call import KeyWait
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Flag, KeyUse, one_key
from shoal.node.dataset.types.lists import ListValue
from shoal.node.resp.replies import OK, CommandError

ERRORS = {b"bug": RuntimeError("a bug"), b"memory": MemoryError(), b"refusal": CommandError("ERR too late")}
DESCRIPTION = {"group": "generic", "since": "1.0.0", "complexity": "O(1)", "summary": "Fails."}
WRITES = {"flags": Flag.WRITE, "keys": one_key(KeyUse.RW | KeyUse.UPDATE), **DESCRIPTION}


@command("HALF", arity=3, **WRITES)
def half(call, key, error):
    """Changes a hash and keys that it has not declared. It reports only one of the changes."""
    call.db.change_hash(key)[b"half"] = b"%d" % call.rng.getrandbits(60)
    call.db.set_until(key + b":new", b"value", call.now_ms + 3_600_000)
    call.db.set(key + b":empty", ListValue())
    call.db.delete(key + b":old")
    call.db.changed(key + b":old", "del")
    call.propagate(b"SET", key + b":never", b"propagated")
    raise ERRORS[error]


@command("HALFWAIT", arity=3, **WRITES)
def half_wait(call, key, queue):
    return call.wait_for_keys(KeyWait((queue,), ListValue, lambda ready: half(call, key, b"bug"), 0))


@command("PRIMARYONLY", arity=2, **WRITES)
def primary_only(call, key):
    if call.is_replaying:
        raise ERRORS[b"bug"]
    call.db.set(key, b"value")
    call.db.changed(key, "set")
    return OK


@command("OVERQUOTA", arity=2, **WRITES)
def over_quota(call, key):
    call.db.set(key, b"counted")
    call.db.changed(key, "set")
    return CommandError("ERR over the quota")


@command("HALFFLUSH", arity=2, **WRITES)
def half_flush(call, key):
    call.db.flush()
    raise ERRORS[b"bug"]


@command("BREAK", arity=3, flags=Flag.ADMIN, **DESCRIPTION)
def break_part(call, part, error):
    """Make expiry, a task of trio or a built-in command fail. A command first does its work."""

    def fail(*arguments):
        raise ERRORS[error]

    if part == b"expiry":
        call.server.propagation.key_changed = fail
    elif part == b"trio":
        trio.lowlevel.current_trio_token().run_sync_soon(fail)
    elif part == b"recording":
        call.server.propagation.record = fail
    else:
        entry = call.server.table.entries[part]
        handler = entry.handler
        entry.handler = lambda *arguments: fail(handler(*arguments))
    return OK
