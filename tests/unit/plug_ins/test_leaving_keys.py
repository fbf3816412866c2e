"""Plug-ins while MIGRATE has a key in flight."""

from __future__ import annotations

import pytest

from shoal import plugin
from shoal.node.dataset.types.lists import ListValue
from shoal.node.server.state.context import NodeStopped
from shoal.plugin import Flag, KeyUse
from tests.unit.plug_ins.timers import counting_timer
from tests.unit.plug_ins.toys import declare_command
from tests.unit.server.migration_source import Source, send


def write_another_key(call, key):
    call.db.set(b"k", b"new")
    call.db.changed(b"k", "set")
    return plugin.OK


def source_with(handler, flags):
    declare_command("TOY.WRITE", flags, arity=2, keys=plugin.one_key(KeyUse.RW))(handler)
    source = Source()
    source.run("SET k old")
    return source


@pytest.mark.parametrize("flags", [Flag.WRITE, Flag.WRITE | Flag.WRITES_OTHER_KEYS, Flag.MAY_REPLICATE])
def test_a_write_to_an_undeclared_key_waits_with_or_without_the_flag(flags):
    source = source_with(write_another_key, flags)
    request, client = source.migrate("k"), source.client()
    assert send(client, "TOY.WRITE other").received() == []
    source.arrive(request)
    assert client.received() == ["OK"] and client("GET", "k") == "new"


def test_a_write_that_is_declared_as_a_read_stops_the_node():
    source = source_with(write_another_key, Flag.READONLY)
    source.migrate("k")
    with pytest.raises(NodeStopped):
        source.run("TOY.WRITE other")


@pytest.mark.parametrize("change", ["RPUSH list a", "DEL list"])
def test_a_blocked_command_is_served_afterwards(change):
    def wait(call, key):
        wait = plugin.KeyWait((key,), ListValue, lambda key: write_another_key(call, key), 0, needs_keys=True)
        return call.wait_for_keys(wait)

    source = source_with(wait, Flag.WRITE | Flag.BLOCKING)
    source.run("RPUSH list a")
    client, request = send(source.client(), "TOY.WRITE list"), source.migrate("k")
    source.run(change)
    assert client.received() == []
    source.arrive(request)
    assert client.received() == ["OK"] and client("GET", "k") == "new"


def test_a_timer_is_told_to_try_again():
    replies, source = counting_timer(), Source()
    source.migrate("ticks")
    source.pass_time(1000)
    assert replies == [1, "TRYAGAIN"]
