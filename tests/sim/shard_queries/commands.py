"""Provokes errors and opens slots in a simulated cluster."""

from __future__ import annotations

from hiredis import ReplyError


def error_of(cluster, node, *command):
    (reply,) = cluster.ask_all(node, [command])
    assert isinstance(reply, ReplyError), reply
    return str(reply)


def open_slot(cluster, slot, source, target):
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
