"""Random requests in which features meet: rare scripts, transactions with any command, and blocked clients.

Replies are compared as bytes, so a request may leave its client in any state.
"""

from __future__ import annotations

import re
from hashlib import sha1
from random import Random

from shoal.node.resp.parser import CommandParser
from shoal.node.resp.writer import encode_command
from tests.unit.implementations import grammar
from tests.unit.implementations.grammar import BY_TYPE, CONDITIONS, patterns_in
from tests.unit.implementations.script_grammar import PROLOGUE

BLOCKING = patterns_in("""
    BLPOP $list 0.02; BRPOP $list $list 0.02; BLMOVE $list $list $side $side 0.02; BZPOPMIN $zset 0.02;
    BLMPOP 0.02 1 $list LEFT COUNT 2; XREAD BLOCK 20 STREAMS $stream $; RPUSH $list $value; DEL $list $list;
    LPUSH $list a b c; RPUSH $list x; ZADD $zset 1 $member; XADD $stream * f v; RENAME $list $list;
    XGROUP CREATE $stream g $ MKSTREAM; XREADGROUP GROUP g $consumer BLOCK 20 STREAMS $stream >; LPOP $list;
    DEL $zset $stream; LMOVE $list $list LEFT RIGHT; LLEN $list; WAIT 1 5; WAITAOF 1 0 5""")
_ABOUT_THE_NODE = patterns_in("""
    PING; PING; ECHO $value; SELECT 1; SELECT 0; SELECT 0; PUBLISH news $value; SPUBLISH {b}news $value; TIME;
    DBSIZE; NOSUCH; GET; CONFIG SET hash-max-listpack-entries $count; CLIENT SETNAME $consumer; UNWATCH;
    WATCH $key; WATCH $key $key; ASKING; COPY $key $key DB 1; SET $string v PX 1; GET a""")
_RARELY_ABOUT_THE_NODE = patterns_in("""
    FLUSHDB; CLIENT TRACKING ON; CLIENT TRACKING ON NOLOOP; CLIENT TRACKING OFF; HELLO 3; HELLO 2; MULTI;
    AUTH limited secret; AUTH default any; READONLY; READWRITE; CLIENT REPLY SKIP; SCRIPT FLUSH""")
LIMITED_USER = "ACL SETUSER limited on >secret ~{b}[hlsx]* %R~* &news +@all -hdel -lpop -incr -flushdb"

_STEPS = ["reply = run()"] * 14 + ["reply = run(redis.pcall)"] * 10 + patterns_in("""
    redis.log(redis.LOG_WARNING, 'halfway'); redis.log(redis.LOG_DEBUG, 'halfway', 1); redis.setresp(3);
    redis.setresp(3); redis.setresp(2); redis.set_repl(redis.REPL_NONE); redis.set_repl(redis.REPL_AOF);
    redis.set_repl(redis.REPL_REPLICA); redis.set_repl(redis.REPL_ALL); redis.pcall('SELECT', 1);
    redis.pcall('SELECT', 0); reply = redis.call('PUBLISH', 'news', 'from a script');
    reply = redis.pcall('SPUBLISH', '{b}news', 1); reply = redis.call('TIME'); reply = redis.pcall('NOSUCH');
    if #KEYS == 2 then redis.call('FLUSHDB') end; reply = redis.pcall('GET'); reply = redis.pcall('GET', {});
    reply = redis.pcall('MULTI'); reply = redis.pcall('SET', 'a', 1); reply = redis.pcall('INCR', '{b}n');
    redis.call('SET', '{b}s', 'brief', 'PX', 1); redis.call('PEXPIRE', '{b}l', 0);
    reply = redis.call('GET', '{b}s'); redis.call('RPUSH', '{b}l', 'from a script');
    reply = redis.pcall('BLPOP', '{b}l2', 0); reply = redis.acl_check_cmd('HDEL', '{b}h', 'a');
    reply = redis.pcall('WAIT', 1, 0); reply = coroutine.wrap(run)(); reply = {pcall(run)};
    reply = redis.pcall('HGETALL', '{b}h'); reply = redis.pcall('ZSCORE', '{b}z', 'a');
    redis.call('SET', '{b}big', ('x'):rep(70000)) reply = redis.call('GETDEL', '{b}big')""")  # fmt: skip
_ENDS = ["return reply"] * 12 + patterns_in("""
    return {reply, run()}; return {type(reply), cjson.encode(reply)}; return redis.error_reply('MY error');
    return redis.error_reply('oops'); return {err = 'WRONG\\r\\nline'}; return redis.status_reply('FINE');
    return {ok = 'OK'}; return {1, {err = 'INNER error'}, {ok = 'FINE'}, reply}; error('late');
    error({err = 'TABLE error'}); return missing; return reply.x.y; return redis.call('INCR', '{b}l', 1);
    return redis.call('LPUSH', '{b}s', 1); return {double = 1.5}; return {map = {a = reply}}; return true;
    return {set = {a = true}}; return {big_number = '123'}; return {reply, ('x'):rep(70000)};
    return {verbatim_string = {format = 'txt', string = 'a'}}""")
_FLAGS = [None] * 10 + ["", "no-writes", "allow-cross-slot-keys", "allow-stale,allow-oom"]
_MOST_COMMANDS = 5
"""How many commands a script may take from its arguments."""


class MixedGrammar:
    """The commands and the few scripts of one scenario. `subjects` come up in addition to two data types."""

    def __init__(self, rng: Random, subjects: list[str]) -> None:
        self._rng, self._subjects = rng, subjects
        self.library, self._sources = "#!lua name=all\n", []
        for index in range(16):
            body, flags = self._body(rng.randint(0, _MOST_COMMANDS - 1)), rng.choice(_FLAGS)
            self._sources.append((body if flags is None else f"#!lua flags={flags}\n{body}").encode())
            names = ",".join(map(repr, flags.split(","))) if flags else ""
            self.library += (
                f"redis.register_function{{function_name='f{index}', flags={{{names}}},"
                f" callback=function(KEYS, ARGV) {body} end}}\n"
            )
        self.change_subject()

    def change_subject(self) -> None:
        rng = self._rng
        types = [BY_TYPE[kind] for kind in rng.sample(sorted(BY_TYPE), 2)]
        self._patterns = [*types, rng.choice([BLOCKING, BY_TYPE["generic"]])]
        self._patterns += [self._subjects] * 4 if self._subjects else types
        self._disturbance = rng.choice([0, 0, 0.03])

    def _body(self, steps: int, middle: str = "") -> str:
        lines = self._rng.choices(_STEPS, k=steps)
        lines.insert(self._rng.randint(0, min(steps, 2)), middle)
        return "\n".join([PROLOGUE, "local reply", *lines, self._rng.choice(_ENDS)])

    def request(self) -> bytes:
        """A command, a script or a transaction."""
        kind = self._rng.random()
        if kind < self._disturbance:
            return grammar.command(self._rng, CONDITIONS)
        return self._transaction() if kind > 0.8 else self._command()

    def _command(self) -> bytes:
        rng = self._rng
        kind = rng.random()
        if kind < 0.25:
            return self._script()
        if kind < 0.4:
            return grammar.command(rng, _RARELY_ABOUT_THE_NODE if kind < 0.27 else _ABOUT_THE_NODE)
        command = grammar.command(rng, rng.choice(self._patterns))
        return _inline(command) if kind > 0.96 else command

    def _transaction(self) -> bytes:
        rng = self._rng
        commands = [self._command() for _ in range(rng.choice([0, 1, 2, 2, 3, 5]))]
        end = b"DISCARD" if rng.random() < 0.05 else b"EXEC"
        return b"".join([encode_command([b"MULTI"]), *commands, encode_command([end])])

    def _script(self) -> bytes:
        rng = self._rng
        index = rng.randrange(len(self._sources))
        source = self._sources[index]
        name, script = rng.choice(
            [(b"EVAL", source), (b"EVALSHA", sha1(source).hexdigest().encode()), (b"FCALL", b"f%d" % index)]
        )
        return self._call(name + b"_RO" if rng.random() < 0.1 else name, script, source.count(b"run") - 1)

    def _call(self, name: bytes, script: bytes, commands: int) -> bytes:
        rng = self._rng
        keys = [key.encode() for key in rng.sample(grammar.CHOICES["$key"], rng.choice([0, 1, 1, 1, 2]))]
        argv = [name, script, b"%d" % len(keys), *keys]
        data = b"".join(grammar.command(rng, rng.choice(self._patterns)) for _ in range(commands))
        for inner in CommandParser().feed(data):
            argv += [b"%d" % len(inner), *inner]
        return encode_command(argv)

    def busy_script(self) -> bytes:
        """A script with a long loop, alone or amid a transaction."""
        rng = self._rng
        loop = rng.choice(["", "redis.call('INCR', '{b}runs') "]) + "for i = 1, 900000 do end"
        script = self._call(b"EVAL", self._body(rng.randint(0, 4), loop).encode(), _MOST_COMMANDS)
        if rng.random() < 0.6:
            return script
        before, after = (grammar.command(rng, rng.choice(self._patterns)) for _ in range(2))
        return b"".join([encode_command([b"MULTI"]), before, script, after, encode_command([b"EXEC"])])


def _inline(command: bytes) -> bytes:
    (argv,) = CommandParser().feed(command)
    quoted = (re.sub(rb"[^ -~]", lambda byte: b"\\x" + byte[0].hex().encode(), word) for word in argv)
    return b" ".join(b'"%b"' % word.replace(b'"', b'\\"') for word in quoted) + b"\r\n"
