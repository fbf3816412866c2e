"""FT.DICTADD, FT.DICTDEL and FT.DICTDUMP.

Where the shards of a cluster share the dictionaries, `spread` applies a change on all of them, and gives each
word a timestamp, by which the later change wins (`timestamps.py`). `ITSELF` is the empty word, which stands
for the existence of a dictionary.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.node.modules.search.index.loops import suggestion_loops as loops
from shoal.node.modules.search.schema.catalog import is_spread, propagate_if_own
from shoal.node.modules.search.spelling.dictionaries import ITSELF, Dictionaries
from shoal.node.modules.search.spelling.spreading import spread
from shoal.node.modules.search.spelling.timestamps import Timestamps
from shoal.plugin import Call, CommandError, Reply, SetReply

# For all dictionaries together, because a snapshot saves them in one step.
MAX_WORDS = 250_000
MAX_BYTES = 8 << 20
MAX_DICTIONARIES = 10_000
MAX_NAME_BYTES = 256
MAX_AT_ONCE = 50_000
MAX_SPELLINGS = 256


def ft_dictadd(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Add words to a dictionary, which is created if need be. Returns how many were new on this node."""
    dictionaries = call.module_data(Dictionaries)
    words = _valid_words(call, name, arguments)
    new = [word for word in words if not dictionaries.has(name, word)]
    if not call.is_replaying:
        _check_room(dictionaries, name, new)
        if is_spread(call):
            return spread(call, name, [ITSELF, *words], deletes=False, reply=len(new))
    _change(
        call, b"FT.DICTADD", dictionaries.add, name, new if name in dictionaries.by_name else [ITSELF, *new]
    )
    return len(new)


def ft_dictdel(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Delete words from a dictionary. Returns how many it had on this node."""
    dictionaries = call.module_data(Dictionaries)
    words = _valid_words(call, name, arguments)
    present = [word for word in words if dictionaries.has(name, word)]
    if is_spread(call) and not call.is_replaying:
        return spread(call, name, words, deletes=True, reply=len(present))
    _change(call, b"FT.DICTDEL", dictionaries.remove, name, present)
    return len(present)


def _valid_words(call: Call, name: bytes, words: Sequence[bytes]) -> list[bytes]:
    """Check the command's limits, and return its distinct words without those that Redis cannot hold."""
    if len(words) > MAX_AT_ONCE and not call.is_replaying:
        raise CommandError(f"The command has more than {MAX_AT_ONCE} words")
    if len(name) > MAX_NAME_BYTES and not call.is_replaying:
        raise CommandError(f"The name of the dictionary is longer than {MAX_NAME_BYTES} bytes")
    return list(dict.fromkeys(filter(loops.fits, words)))


def _check_room(dictionaries: Dictionaries, name: bytes, new: list[bytes]) -> None:
    """Raise an error if these new words would exceed a limit on dictionaries, words, bytes or spellings."""
    dictionary = dictionaries.by_name.get(name)
    names = len(dictionaries.by_name)
    if dictionary is None and names >= MAX_DICTIONARIES:
        raise CommandError(f"Maximum number of dictionaries ({MAX_DICTIONARIES}) reached")
    # `count` includes one `ITSELF` for each dictionary.
    if (
        dictionaries.count - names + len(new) > MAX_WORDS
        or dictionaries.size + sum(map(len, new)) > MAX_BYTES
    ):
        raise CommandError(f"The dictionaries can hold {MAX_WORDS} words, and {MAX_BYTES} bytes")
    spellings = {} if dictionary is None else dictionary.spellings
    counts: dict[bytes, int] = {}
    for term in map(loops.folded, new):
        count = counts[term] = 1 + (counts.get(term) or len(spellings.get(term, ())))
        if count > MAX_SPELLINGS:
            raise CommandError(f"More than {MAX_SPELLINGS} words differ only in case")


def _change(
    call: Call, command: bytes, change: Callable[[bytes, bytes], bool], name: bytes, words: list[bytes]
) -> None:
    """Apply `change` to each word on this node alone. The words lose any timestamps from a cluster."""
    timestamps = call.module_data(Timestamps)
    for word in words:
        change(name, word)
    # The timestamps are those of database 0, so a database's own dictionaries must leave them alone.
    for word in () if timestamps.is_empty() or call.has_own_data else words:
        timestamps.put((name, word), 0)
    if words:
        call.module_data_changed(keeps_indexes=True)
        propagate_if_own(call, command, name, *words)


def ft_dictdump(call: Call, name: bytes) -> Reply:
    dictionary = call.module_data(Dictionaries).by_name.get(name)
    if dictionary is None:
        raise CommandError("could not open dict key")
    return SetReply([*sorted(dictionary.words())])
