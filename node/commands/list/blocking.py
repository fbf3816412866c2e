"""BLPOP, BRPOP, BLMPOP, BLMOVE and BRPOPLPUSH.

`take_or_wait` calls a command's `take` on the first list that exists, at once or after the client has
blocked. `take` propagates the non-blocking form, so that replicas never wait.
"""

from __future__ import annotations

from shoal.node.commands.blocking_pops import take_or_wait
from shoal.node.commands.call import Call
from shoal.node.commands.counts import parse_multiple_pop, parse_pop_count
from shoal.node.commands.list.push_pop import (
    FROM_ONE_TO_ANOTHER,
    POP,
    move_element,
    parse_side,
    pop_elements,
    side_arg,
)
from shoal.node.commands.origins import BLOCKING_IN_SCRIPT
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeySpec, counted_keys, key_arg
from shoal.node.commands.timeouts import parse_timeout
from shoal.node.dataset.types.lists import ListValue
from shoal.node.resp.replies import Reply

_BLOCKING = Flag.WRITE | Flag.BLOCKING
_KEYS_AND_TIMEOUT = (KeySpec(POP, 1, last=-2),)
_TIMEOUT = Arg("timeout", "double")
_DOUBLE_SINCE_6_0 = (("6.0.0", "Accepts a fractional `timeout`."),)


# --- popping ---------------------------------------------------------------------------------------


@command(
    "BLPOP",
    arity=-3,
    flags=_BLOCKING,
    group="list",
    since="2.0.0",
    forms=(BLOCKING_IN_SCRIPT,),
    complexity="O(N) for N given keys.",
    summary="Pops the head of the first non-empty list, blocking while all are empty.",
    keys=_KEYS_AND_TIMEOUT,
    arguments=(key_arg(multiple=True), _TIMEOUT),
    history=_DOUBLE_SINCE_6_0,
)
def blpop(call: Call, *keys_and_timeout: bytes) -> Reply:
    return _pop(call, keys_and_timeout, left=True)


@command(
    "BRPOP",
    arity=-3,
    flags=_BLOCKING,
    group="list",
    since="2.0.0",
    forms=(BLOCKING_IN_SCRIPT,),
    complexity="O(N) for N given keys.",
    summary="Pops the tail of the first non-empty list, blocking while all are empty.",
    keys=_KEYS_AND_TIMEOUT,
    arguments=(key_arg(multiple=True), _TIMEOUT),
    history=_DOUBLE_SINCE_6_0,
)
def brpop(call: Call, *keys_and_timeout: bytes) -> Reply:
    return _pop(call, keys_and_timeout, left=False)


def _pop(call: Call, keys_and_timeout: tuple[bytes, ...], *, left: bool) -> Reply:
    """Pop one element for BLPOP or BRPOP, or block. Replicas get an LPOP or RPOP."""
    *keys, timeout = keys_and_timeout
    timeout_ms = parse_timeout(timeout, call.now_ms)

    def take(key: bytes, value: ListValue) -> Reply:
        (element,) = pop_elements(call, key, value, 1, left=left)
        call.propagate(b"LPOP" if left else b"RPOP", key)
        return [key, element]

    return take_or_wait(call, ListValue, tuple(keys), take, timeout_ms)


@command(
    "BLMPOP",
    arity=-5,
    flags=Flag.WRITE | Flag.BLOCKING,
    group="list",
    since="7.0.0",
    complexity="O(N+M) for N given keys and M elements popped.",
    summary="Pops elements from the first non-empty list, blocking while all are empty.",
    keys=(counted_keys(POP, count_at=2),),
    arguments=(
        _TIMEOUT,
        Arg("numkeys", "integer"),
        key_arg(multiple=True),
        side_arg("where"),
        Arg("count", "integer", token="COUNT", optional=True),
    ),
)
def blmpop(call: Call, timeout: bytes, numkeys: bytes, *rest: bytes) -> Reply:
    keys, where, options = parse_multiple_pop(numkeys, rest)
    left = parse_side(where)
    count = parse_pop_count(options)
    timeout_ms = parse_timeout(timeout, call.now_ms)

    def take(key: bytes, value: ListValue) -> Reply:
        elements = pop_elements(call, key, value, count, left=left)
        call.propagate(b"LPOP" if left else b"RPOP", key, b"%d" % len(elements))
        return [key, list(elements)]

    return take_or_wait(call, ListValue, keys, take, timeout_ms)


# --- moving between lists --------------------------------------------------------------------------


@command(
    "BLMOVE",
    arity=6,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.BLOCKING,
    group="list",
    since="6.2.0",
    forms=(BLOCKING_IN_SCRIPT,),
    complexity="O(1)",
    summary="Moves an element between the ends of two lists, blocking while the source is empty.",
    keys=FROM_ONE_TO_ANOTHER,
    arguments=(
        key_arg("source"),
        key_arg("destination", spec=1),
        side_arg("wherefrom"),
        side_arg("whereto"),
        _TIMEOUT,
    ),
)
def blmove(
    call: Call, source: bytes, destination: bytes, wherefrom: bytes, whereto: bytes, timeout: bytes
) -> Reply:
    from_left = parse_side(wherefrom)
    to_left = parse_side(whereto)
    timeout_ms = parse_timeout(timeout, call.now_ms)

    def take(key: bytes, value: ListValue) -> Reply:
        element = move_element(call, key, destination, from_left=from_left, to_left=to_left)
        call.propagate(b"LMOVE", key, destination, wherefrom, whereto)
        return element

    return take_or_wait(call, ListValue, (source,), take, timeout_ms, destination)


@command(
    "BRPOPLPUSH",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.BLOCKING,
    group="list",
    since="2.2.0",
    forms=(BLOCKING_IN_SCRIPT,),
    complexity="O(1)",
    summary="Moves a list's tail to another list's head, blocking while the source is empty.",
    keys=FROM_ONE_TO_ANOTHER,
    arguments=(key_arg("source"), key_arg("destination", spec=1), _TIMEOUT),
    history=_DOUBLE_SINCE_6_0,
    deprecated_since="6.2.0",
    replaced_by="`BLMOVE` with the `RIGHT` and `LEFT` arguments",
)
def brpoplpush(call: Call, source: bytes, destination: bytes, timeout: bytes) -> Reply:
    timeout_ms = parse_timeout(timeout, call.now_ms)

    def take(key: bytes, value: ListValue) -> Reply:
        element = move_element(call, key, destination, from_left=False, to_left=True)
        call.propagate(b"RPOPLPUSH", key, destination)
        return element

    return take_or_wait(call, ListValue, (source,), take, timeout_ms, destination)
