"""Picks how the proxy merges several nodes' replies, and has the special merges of reports and logs.

All replies are encoded RESP, and so are their elements. A command's declaration names its merge (`Merged`).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from functools import partial
from itertools import accumulate
from random import Random

from shoal.node.commands.spec import Merged
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Reply
from shoal.node.resp.writer import encode
from shoal.node.server.plain import merges
from shoal.node.server.plain.merges import Merge, array, elements, map_like, pairs, text
from shoal.node.server.state.command_entry import CommandEntry
from shoal.support.error_texts import KnownError

_DEFAULT_COUNT = 10


def merge_of(entry: CommandEntry, argv: Arguments, rng: Random) -> Merge:
    """Return the function that merges the nodes' replies to a command.

    An error of any node becomes the reply, except where one success is enough, as for SCRIPT KILL, CLIENT
    KILL and text reports.
    """
    merged = entry.spec.merged or Merged.FIRST
    name = entry.spec.name
    merge: Merge
    if merged is Merged.RANDOM:
        merge = partial(merges.any_value, rng)
    elif name in _LOGS:
        merge = partial(_newest, _LOGS[name], argv[2:3])
    else:
        merge = _SPECIAL[name] if merged is Merged.SPECIAL else _GENERAL[merged]
    if merge not in (merges.best, _reports, _killed):
        merge = merges.unless_failed(merge, is_write=entry.is_write)
    return partial(_guarded, merge) if entry.spec.plug_in else merge


def _guarded(merge: Merge, replies: list[bytes]) -> bytes:
    """Merge a plug-in's replies, or return an error if they have the wrong types."""
    try:
        return merge(replies)
    except (ValueError, AssertionError):
        return b"-ERR The plug-in's command has run, but its replies do not fit its declaration\r\n"


def _number(value: bytes) -> int:
    """Return the value of an encoded RESP integer."""
    return int(value[1:])


def _distinct(replies: list[bytes]) -> bytes:
    """Concatenate arrays without duplicates, as for PUBSUB CHANNELS."""
    return array(list(dict.fromkeys(each for reply in replies for each in elements(reply))))


def _by_name(replies: list[bytes]) -> dict[bytes, list[bytes]]:
    """Group the values of several nodes' maps by their key."""
    found: dict[bytes, list[bytes]] = defaultdict(list)
    for reply in replies:
        for name, value in dict(pairs(reply)).items():
            found[name].append(value)
    return found


def _sum_by_name(replies: list[bytes]) -> bytes:
    """Add up maps from names to counts. A name that was asked for twice is answered twice."""
    values = _by_name(replies)
    own = pairs(replies[0])
    names = [name for name, _ in own] + sorted(values.keys() - dict(own))
    return map_like(replies[0], [(name, merges.total(values[name])) for name in names])


def _reports(replies: list[bytes]) -> bytes:
    """Join the shards' texts, as for MEMORY DOCTOR. Each text or error gets a heading."""
    if len(replies) == 1 or all(map(merges.is_error, replies)):
        return replies[0]
    texts = [each[1:-2] + b"\n" if merges.is_error(each) else merges.verbatim_text(each) for each in replies]
    parts = [b"Shard %d of %d:\n%b" % (at, len(texts), each) for at, each in enumerate(texts, 1)]
    return merges.verbatim_like(merges.best(replies), b"\n".join(parts))


def _lines(replies: list[bytes]) -> bytes:
    """Concatenate the nodes' texts, for CLIENT LIST."""
    return merges.verbatim_like(replies[0], b"".join(map(merges.verbatim_text, replies)))


def _killed(replies: list[bytes]) -> bytes:
    """Merge CLIENT KILL. It is enough if one node knows the user or the address."""
    known = [reply for reply in replies if not KnownError.NO_SUCH_CLIENT.matches(reply)] or replies
    merge = merges.total if known[0].startswith(b":") else merges.first  # the old syntax replies with OK
    return merges.unless_failed(merge, is_write=False)(known)


def _pattern_count(replies: list[bytes]) -> bytes:
    """Merge PUBSUB NUMPAT by counting distinct patterns."""
    return b":%d\r\n" % len({name for reply in replies for name in elements(reply)})


def _newest(time_at: int, count: Arguments, replies: list[bytes]) -> bytes:
    """Merge logs, and keep the newest entries. `time_at` is the index of an entry's timestamp.

    `count` has the client's count argument, if it gave one. A negative count keeps all entries.
    """
    if not replies[0].startswith(b"*"):  # ACL LOG RESET
        return replies[0]
    entries = sorted(elements(merges.union(replies)), key=lambda each: -_number(elements(each)[time_at]))
    most = int(count[0]) if count else _DEFAULT_COUNT
    return array(entries if most < 0 else entries[:most])


def _latest_spikes(replies: list[bytes]) -> bytes:
    """Merge LATENCY LATEST: each event's most recent spike, and its maximum on any node."""
    events: dict[bytes, list[list[bytes]]] = defaultdict(list)
    for row in sorted(map(elements, elements(merges.union(replies))), key=lambda row: _number(row[1])):
        events[row[0]].append(row)
    return array([array([*rows[-1][:3], merges.most([row[3] for row in rows])]) for rows in events.values()])


def _spikes(replies: list[bytes]) -> bytes:
    """Merge LATENCY HISTORY. As on one server, a second has only its worst spike."""
    rows = sorted((_number(at), _number(ms)) for at, ms in map(elements, elements(merges.union(replies))))
    return encode([[at, ms] for at, ms in dict(rows).items()], 2)


def _histograms(replies: list[bytes]) -> bytes:
    """Merge LATENCY HISTOGRAM, command by command."""
    return map_like(replies[0], [(name, _histogram(some)) for name, some in _by_name(replies).items()])


def _histogram(replies: list[bytes]) -> bytes:
    """Merge one command's LATENCY HISTOGRAM. The counts are cumulative, and empty buckets are left out."""
    fields = _by_name(replies)
    calls_name, histogram_name = fields
    buckets: Counter[bytes] = Counter()
    for histogram in fields[histogram_name]:
        below = 0
        for bound, count in pairs(histogram):
            buckets[bound] += _number(count) - below
            below = _number(count)
    bounds = sorted(buckets, key=_number)
    counts = [b":%d\r\n" % count for count in accumulate(buckets[bound] for bound in bounds)]
    merged = map_like(replies[0], list(zip(bounds, counts, strict=True)))
    return map_like(replies[0], [(calls_name, merges.total(fields[calls_name])), (histogram_name, merged)])


def _memory_stats(replies: list[bytes]) -> bytes:
    """Merge MEMORY STATS: add up the sizes, recompute the ratios, and take the worst fragmentation."""
    values = {text(name): some for name, some in _by_name(replies).items()}
    sums: dict[bytes, float] = {
        name: sum(_number(each) for each in some if each.startswith(b":")) for name, some in values.items()
    }
    used = sums[b"total.allocated"]
    dataset = sums[b"dataset.bytes"]
    keys = sums[b"keys.count"]
    sums[b"keys.bytes-per-key"] = dataset // keys if keys else 0
    sums[b"dataset.percentage"] = dataset * 100 / max(used, 1)
    sums[b"peak.percentage"] = used * 100 / max(sums[b"peak.allocated"], 1)
    merged: dict[bytes, Reply] = {**sums}
    for name, some in values.items():
        if name == b"fragmentation" or name.endswith(b".ratio"):
            merged[name] = max(float(each.split()[-1].lstrip(b",")) for each in some)
        elif name.removeprefix(b"db.").isdigit():
            merged[name] = {text(field): sum(map(_number, sizes)) for field, sizes in _by_name(some).items()}
    return encode({**merged}, 3 if replies[0].startswith(b"%") else 2)


_GENERAL: dict[Merged, Merge] = {
    Merged.FIRST: merges.first,
    Merged.BEST: merges.best,
    Merged.SUM: merges.total,
    Merged.SUM_BY_NAME: _sum_by_name,
    Merged.LEAST: merges.least,
    Merged.LEAST_OF_EACH: merges.least_of_each,
    Merged.JOINED: merges.union,
    Merged.DISTINCT: _distinct,
    Merged.REPORTS: _reports,
}
_SPECIAL: dict[str, Merge] = {
    "CLIENT|LIST": _lines,
    "CLIENT|KILL": _killed,
    "PUBSUB|NUMPAT": _pattern_count,
    "LATENCY|LATEST": _latest_spikes,
    "LATENCY|HISTORY": _spikes,
    "LATENCY|HISTOGRAM": _histograms,
    "MEMORY|STATS": _memory_stats,
}
_LOGS = {"SLOWLOG|GET": 1, "COMMANDLOG|GET": 1, "ACL|LOG": -1}
"""Where an entry of the log has its time."""
