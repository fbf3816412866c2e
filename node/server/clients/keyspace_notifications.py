"""Publishes keyspace notifications to the clients of this node.

An event has two messages: its name on `__keyspace@<database>__:<key>`, and the key on
`__keyevent@<database>__:<name>`. The letters of `notify-keyspace-events` select the messages and the event
classes. While it is empty, the keyspace has no listener.

Source: Redis's "Keyspace notifications" page.
"""

from __future__ import annotations

from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.state.context import ServerContext

_EVENTS_BY_CLASS = {
    "g": "del expire persist rename_from rename_to move_from move_to copy_to restore",
    "$": "set setrange append incrby incrbyfloat setbit pfadd",
    "l": "lpush rpush lpop rpop linsert lset lrem ltrim sortstore",
    "s": "sadd srem spop sinterstore sunionstore sdiffstore",
    "h": "hset hdel hincrby hincrbyfloat hexpire hexpired hpersist",
    "z": (
        "zadd zincr zrem zremrangebyrank zremrangebyscore zremrangebylex zpopmin zpopmax zrangestore"
        " zunionstore zinterstore zdiffstore geosearchstore georadiusstore"
    ),
    "t": (
        "xadd xdel xtrim xsetid xgroup-create xgroup-setid xgroup-destroy xgroup-createconsumer"
        " xgroup-delconsumer"
    ),
    "x": "expired",
    "e": "evicted",
    "m": "keymiss",
    "n": "new",
}
_PLUG_IN = "d"
CLASS_OF = {event: letter for letter, events in _EVENTS_BY_CLASS.items() for event in events.split()}
"""The class of each built-in event. Events of plug-ins have class `d`."""


class KeyspaceNotifier:
    """Publishes the events of the configured classes."""

    def __init__(self, pubsub: PubSub, classes: str) -> None:
        self.pubsub = pubsub
        self.classes = classes
        self.to_keyspace = "K" in classes
        self.to_keyevent = "E" in classes

    def event(self, database: int, event: str, key: bytes) -> None:
        if self.pubsub.has_listeners and CLASS_OF.get(event, _PLUG_IN) in self.classes:
            self._publish(database, event.encode(), key)

    def new_key(self, database: int, key: bytes) -> None:
        self.event(database, "new", key)

    def miss(self, database: int, key: bytes) -> None:
        self.event(database, "keymiss", key)

    def _publish(self, database: int, event: bytes, key: bytes) -> None:
        if self.to_keyspace:
            self.pubsub.publish(b"__keyspace@%d__:%b" % (database, key), event)
        if self.to_keyevent:
            self.pubsub.publish(b"__keyevent@%d__:%b" % (database, event), key)


def notify_as_configured(context: ServerContext, pubsub: PubSub) -> None:
    """Install exactly the keyspace listeners that `notify-keyspace-events` needs."""
    classes = context.config.notify_keyspace_events
    notifier = KeyspaceNotifier(pubsub, classes)
    is_on = notifier.to_keyspace or notifier.to_keyevent
    keyspace = context.keyspace
    keyspace.set_event_listener(notifier.event if is_on and set(classes) - set("KEmn") else None)
    keyspace.on_new_key = notifier.new_key if is_on and "n" in classes else None
    keyspace.on_miss = notifier.miss if is_on and "m" in classes else None
