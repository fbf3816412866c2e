"""Scripts that exhaust a resource: memory, time or the script cache."""

# ruff: noqa: E501 (a script is a line)

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha1

from shoal.node.server.scripting.script_cache import KEPT_FROM_EVAL
from tests.unit.server.client import Client, World

BOMBS = (
    "local function f(...) return f(1, ...) end return f()",
    "return ('a'):rep(28):find(('a?'):rep(28) .. ('a'):rep(28) .. 'b')",
    "return ('x'):rep(1e5):find('.-.-.-.-b')",
    "return ('x'):rep(1e5):match('^(.*)(.*)(.*)b$')",
    "return ('x'):rep(1e5):gsub('x*x*x*b', '')",
    "for part in ('x'):rep(1e5):gmatch('.-.-.-b') do end",
    "return (('x'):rep(1e5)):find(('x*'):rep(150) .. 'b')",
    "local t = {} for i = 1, 1e5 do t[i] = i % 7 end while true do table.sort(t, function(a, b) return a < b end) end",
    "while true do pcall(error) end",
    "while true do pcall(string.rep) end",
    "while true do coroutine.wrap(function() end)() end",
    "local c = coroutine.wrap(function() while true do coroutine.yield() end end) while true do c() end",
    "local c c = coroutine.create(function() coroutine.resume(c) while true do end end) coroutine.resume(c)",
    "coroutine.wrap(function() coroutine.wrap(function() end)() while true do end end)()",
    "coroutine.wrap(function() while true do end end)()",
    "xpcall(function() while true do end end, function() while true do end end)",
    "local t = setmetatable({}, {__index = function(t, k) return t[k + 1] end}) while true do pcall(function() return t[1] end) end",
    "repeat local ok = pcall(redis.call, 'ping') until false",
    "return loadstring('while true do end')()",
    "for i = 1, math.huge do end",
    "while true do cjson.decode(cjson.encode({1, 2, {3}})) end",
    "return ('x'):gsub('x', function() while true do end end)",
    "table.sort({3, 1, 2}, function() while true do end end)",
    "return setmetatable({}, {__index = function() while true do end end}).x",
)
"""Scripts that run until they are killed."""

Ask = Callable[..., object]

ENDLESS = "while true do end"


def script(number: int) -> tuple[str, str]:
    """A script and its digest."""
    text = f"return {number}"
    return text, sha1(text.encode()).hexdigest()


def kept(ask: Ask, numbers: range | list[int]) -> object:
    return ask("SCRIPT", "EXISTS", *[script(number)[1] for number in numbers])


def evict(ask: Ask) -> tuple[object, ...]:
    """Send scripts, three more than are kept, and use two of the first in between."""
    ask("SCRIPT", "LOAD", script(0)[0])
    for number in range(1, KEPT_FROM_EVAL + 1):
        ask("EVAL", script(number)[0], 0)
    ask("EVALSHA", script(1)[1], 0)
    ask("EVAL", script(2)[0], 0)
    before = kept(ask, range(KEPT_FROM_EVAL + 1))
    for number in range(KEPT_FROM_EVAL + 1, KEPT_FROM_EVAL + 4):
        ask("EVAL", script(number)[0], 0)
    return before, kept(ask, range(8)), ask("EVALSHA", script(3)[1], 0)


def spin(world: World, client: Client, script: str = ENDLESS) -> None:
    """Start a long script and let it become busy."""
    world.timer.step_us = 6_000_000
    client.send(command("EVAL", script, "0"))
    assert client.received() == []
    world.timer.step_us = 0


def command(*args: str) -> bytes:
    return b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w.encode()) for w in args)
