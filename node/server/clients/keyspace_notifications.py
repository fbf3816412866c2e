"""Publishes keyspace notifications to the clients of this node.

An event has two messages: its name on `__keyspace@<database>__:<key>`, and the key on
`__keyevent@<database>__:<name>`. The letters of `notify-keyspace-events` select the messages and the event
classes. The notifier observes only the classes that have a subscriber, so other commands keep their speed.
Four more messages name the fields of a hash that an event has changed.

Source: Redis's "Keyspace notifications" and "Subkey notifications" pages.
"""

from __future__ import annotations

import re
from collections import Counter

from shoal.node.dataset.observers import Change, KeyEvent, KeyObserver
from shoal.node.dataset.types.hashes import HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sets import SetValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.state.client_state import Kind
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
    "a": "arset armset arinsert arring arseek ardel ardelrange",
    "x": "expired",
    "e": "evicted",
    "m": "keymiss",
    "n": "new",
}
_PLUG_IN = "d"
CLASS_OF = {event: letter for letter, events in _EVENTS_BY_CLASS.items() for event in events.split()}
"""The class of each built-in event. Events of plug-ins have class `d`."""

_TYPES_BY_CLASS: dict[str, tuple[type, ...]] = {
    "$": (bytes, bytearray),
    "l": (ListValue,),
    "s": (SetValue,),
    "h": (HashValue,),
    "z": (SortedSet,),
    "t": (Stream,),
}
_CLASSES_BY_CHANGE = {
    Change.WRITTEN: "g$lshztda",
    Change.BOOKKEEPING: "g$lshztda",
    Change.EXPIRED: "x",
    Change.FIELDS_EXPIRED: "h",
    Change.DROPPED: "gxed",
    Change.CREATED: "n",
    Change.MISSED: "m",
}


_ALL_CLASSES = "".join(_EVENTS_BY_CLASS) + _PLUG_IN
_FIELDS = "f"
"""Stands for the messages about fields among the classes that are heard. It is no letter of the directive."""
EVENT_CHANNELS = (
    b"__keyspace@", b"__keyevent@",
    b"__subkeyspace@", b"__subkeyevent@", b"__subkeyspaceitem@", b"__subkeyspaceevent@",
)  # fmt: skip


def classes_heard(kind: Kind, name: bytes) -> str:
    """Return the letters of the event classes that a subscription may receive. When in doubt, all."""
    literal_prefix = re.split(rb"[*?[\\]", name, maxsplit=1)[0] if kind is Kind.PATTERN else name
    if kind is Kind.SHARD:
        return ""
    has_wildcard = literal_prefix != name
    of_fields = (
        _FIELDS
        if literal_prefix.startswith(b"__subkey") or (has_wildcard and b"__subkey".startswith(literal_prefix))
        else ""
    )
    if not (literal_prefix.startswith(b"__key") or (has_wildcard and b"__key".startswith(literal_prefix))):
        return of_fields
    if event := re.fullmatch(rb"__keyevent@[0-9*?]+__:([a-z_-]+)", name):
        return CLASS_OF.get(event[1].decode(), _PLUG_IN)
    return _ALL_CLASSES + of_fields


class KeyspaceNotifier(KeyObserver):
    """Publishes the events of the configured classes."""

    def __init__(self, context: ServerContext, pubsub: PubSub) -> None:
        self._context = context
        self._pubsub = pubsub
        self._classes = self._field_messages = ""
        self._audience: Counter[str] = Counter()
        """For each class, the number of channels and patterns that may receive it."""
        pubsub.on_audience = self._count_audience

    def _count_audience(self, kind: Kind, name: bytes, change: int) -> None:
        """Count a subscribed name (`change` is 1) or its end (-1) for each class that it may receive.

        The observer is set up again when a class gains its first name or loses its last.
        """
        if classes := classes_heard(kind, name):
            self._audience.update(dict.fromkeys(classes, change))
            # The count is now 1 after the first name, or 0 after the last.
            if any(self._audience[letter] == max(change, 0) for letter in classes):
                self.apply_config()

    def apply_config(self) -> None:
        """Observe just the changes and value types whose class is both configured and subscribed to.

        K and E select the keyspace and keyevent messages. S, T, I and V select those about hash fields.
        """
        configured = self._context.config.notify_keyspace_events
        self._classes = classes = "".join(each for each in configured if each in "KE" or self._audience[each])
        letters = set(classes) if "K" in classes or "E" in classes else set()
        self.changes = [change for change, wanted in _CLASSES_BY_CHANGE.items() if letters & set(wanted)]
        types = tuple(kind for letter in classes for kind in _TYPES_BY_CLASS.get(letter, ()))
        hears_fields = "h" in configured and self._audience[_FIELDS]
        self._field_messages = "".join(each for each in "STIV" if hears_fields and each in configured)
        if self._field_messages:
            self.changes = {*self.changes, Change.FIELDS_WRITTEN, Change.FIELDS_EXPIRED}
            types += (HashValue,)
        self.types = None if letters & set("gdmna") else types  # these classes have no fixed list of types
        self._context.keyspace.observers.add(self)  # which reads `changes` and `types` again

    def key_changed(self, event: KeyEvent) -> None:
        """Publish the configured messages about one event."""
        database = event.database
        key = event.key
        name = event.name
        if name is None:
            return
        is_heard = CLASS_OF.get(name, _PLUG_IN) in self._classes
        if event.fields:
            is_heard &= event.change is Change.FIELDS_EXPIRED  # a write was published with WRITTEN
        elif not is_heard:
            return
        # A key is hidden while it is here only as the copy of an atomic migration.
        if database.is_hidden(key) and self._context.gates.is_primary:
            return  # an import repeats writes that the source has already published
        if is_heard and "K" in self._classes:
            self._pubsub.publish(b"__keyspace@%d__:%b" % (database.index, key), name.encode())
        if is_heard and "E" in self._classes:
            self._pubsub.publish(b"__keyevent@%d__:%b" % (database.index, name.encode()), key)
        if self._field_messages and event.fields:
            self._publish_fields(event, name.encode())

    def _publish_fields(self, event: KeyEvent, name: bytes) -> None:
        """Publish the subkey notifications about the hash fields that an event has changed."""
        publish = self._pubsub.publish
        index = event.database.index
        key = event.key
        fields = b",".join([b"%d:%b" % (len(field), field) for field in event.fields])
        if "S" in self._field_messages:
            publish(b"__subkeyspace@%d__:%b" % (index, key), b"%b|%b" % (name, fields))
        if "T" in self._field_messages:
            publish(b"__subkeyevent@%d__:%b" % (index, name), b"%d:%b|%b" % (len(key), key, fields))
        if "I" in self._field_messages and b"\n" not in key:  # the first line break ends the key
            for field in event.fields:
                publish(b"__subkeyspaceitem@%d__:%b\n%b" % (index, key, field), name)
        if "V" in self._field_messages:
            publish(b"__subkeyspaceevent@%d__:%b|%b" % (index, name, key), fields)
