"""An example plug-in: a type that holds the tags of a key, and an index that finds the keys with a tag."""

from collections.abc import Iterable, Iterator
from typing import Self

from shoal import plugin
from shoal.plugin import Call, Flag, KeyUse, Reply

BYTES_PER_TAG = 350  # with its entries in the index, so that eviction counts them
MAX_LENGTH = plugin.directive("tags.max-length", plugin.Integer(64, minimum=1))


@plugin.data_type("tag-set00")
class Tags(plugin.ModuleValue):
    def __init__(self, tags: Iterable[bytes] = ()) -> None:
        self.tags = dict.fromkeys(tags)  # a set that remembers its order
        self.length = sum(map(len, self.tags))

    def copied(self) -> Self:
        return type(self)(self.tags)

    def memory_bytes(self) -> int:
        return self.length + BYTES_PER_TAG * (len(self.tags) + 2)

    def save(self) -> Iterator[plugin.Item]:
        yield len(self.tags)
        yield from self.tags

    @classmethod
    def load(cls, items: plugin.Items) -> plugin.Loading[Self]:
        tags = []
        for _ in range((yield from items.unsigned())):
            tags.append((yield from items.string()))  # noqa: PERF401
        return cls(tags)


@plugin.subscribe
class KeysByTag(plugin.KeyIndex):
    types = (Tags,)

    def __init__(self) -> None:
        self.keys: dict[bytes, set[bytes]] = {}
        self.tags: dict[bytes, set[bytes]] = {}

    def put(self, key: bytes, value: plugin.Value) -> None:
        assert isinstance(value, Tags)
        self.update(key, set(value.tags))

    def remove(self, key: bytes) -> None:
        self.update(key, set())

    def update(self, key: bytes, tags: set[bytes]) -> None:
        for tag in tags ^ self.tags.pop(key, set()):  # those that were added or removed
            self.keys.setdefault(tag, set()).symmetric_difference_update([key])
            if not self.keys[tag]:
                del self.keys[tag]
        if tags:
            self.tags[key] = tags


@plugin.command(
    "TAG.ADD", arity=-2, flags=Flag.WRITE | Flag.DENYOOM, keys=plugin.one_key(KeyUse.RW | KeyUse.INSERT),
    group="module", acl={"tag"}, since="1.0.0", complexity="O(N)", summary="Adds tags and counts them all.",
)  # fmt: skip
def add(call: Call, key: bytes, *tags: bytes) -> Reply:
    if not call.is_replaying and any(len(tag) > MAX_LENGTH(call) for tag in tags):
        raise plugin.CommandError("ERR a tag is longer than tags.max-length")
    value = call.db.change_as(key, Tags)
    if value is None:
        call.db.set(key, value := Tags())
    for tag in tags:
        value.length += 0 if tag in value.tags else len(tag)
        value.tags[tag] = None
    call.db.changed(key, "tag.add")
    return len(value.tags)


@plugin.command(
    "TAG.GET", arity=2, flags=Flag.READONLY, keys=plugin.one_key(KeyUse.RO | KeyUse.ACCESS),
    group="module", acl={"tag"}, since="1.0.0", complexity="O(N)", summary="Returns the tags of a key.",
)  # fmt: skip
def get(call: Call, key: bytes) -> Reply:
    value = call.db.read_as(key, Tags)
    return None if value is None else list(value.tags)


@plugin.command(
    "TAG.FIND", arity=2, flags=Flag.READONLY, group="module", acl={"tag", "dangerous"}, since="1.0.0",
    complexity="O(N*log(N)) for N results.", summary="Returns this node's keys that have a tag.",
)  # fmt: skip
def find(call: Call, tag: bytes) -> Reply:
    keys = sorted(call.db.index_of(KeysByTag).keys.get(tag, ()))
    return [key for key in keys if call.db.is_visible(key) and call.db.peek(key) is not None]
