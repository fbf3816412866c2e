"""Chooses the next key to evict according to `maxmemory-policy`.

Exact LRU or LFU would need an order that every read updates. Instead, a few keys are sampled and the best
candidate is evicted. The others stay in a small pool, so each choice benefits from earlier samples.
`volatile-ttl` is exact, because the expiry index knows the next key to expire.

Source: Redis's "Key eviction" page.
"""

from __future__ import annotations

from bisect import insort
from random import Random

from shoal.node.dataset.database import Database
from shoal.node.dataset.eviction.last_access import frequency, idle_ms
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.lfu import MAX_COUNT

POOL_SIZE = 16

Victim = tuple[Database, bytes]


class EvictionPool:
    """The eviction candidates of one keyspace."""

    def __init__(self, keyspace: Keyspace, rng: Random) -> None:
        self._keyspace = keyspace
        self._rng = rng
        self._pool: list[tuple[int, int, bytes]] = []
        """Candidates, the best last: (score, database, key)."""
        self._policy = ""
        self._next_database = 0

    def choose(self, policy: str, samples: int) -> Victim | None:
        """Return the next key to evict, or None if the policy allows none."""
        scope, _, order = policy.partition("-")
        is_volatile = scope == "volatile"
        if order == "ttl":
            return self._next_to_expire()
        if order == "random":
            return self._random_key(is_volatile=is_volatile)
        if policy != self._policy:  # scores of different policies are not comparable
            self._pool, self._policy = [], policy
        return self._best(samples, is_volatile=is_volatile)

    def _next_to_expire(self) -> Victim | None:
        earliest: tuple[int, Database, bytes] | None = None
        for database in self._keyspace.databases:
            found = database.store.next_expiry()
            if found is not None and (earliest is None or found[0] < earliest[0]):
                earliest = (found[0], database, found[1])
        return None if earliest is None else earliest[1:]

    def _random_key(self, *, is_volatile: bool) -> Victim | None:
        """Pick a random key, rotating through the databases."""
        databases = self._keyspace.databases
        for _ in databases:
            self._next_database = (self._next_database + 1) % len(databases)
            database = databases[self._next_database]
            keys = _sample(database, self._rng, 1, is_volatile=is_volatile)
            if keys:
                return database, keys[0]
        return None

    def _best(self, samples: int, *, is_volatile: bool) -> Victim | None:
        while self._refill(samples, is_volatile=is_volatile):
            while self._pool:
                _, index, key = self._pool.pop()
                database = self._keyspace.databases[index]
                if database.is_visible(key) and (not is_volatile or database.expiry(key) is not None):
                    return database, key
        return None

    def _refill(self, samples: int, *, is_volatile: bool) -> bool:
        """Add a sample from each database to the pool. Returns False if there are no candidates."""
        found = False
        pooled = {candidate[1:] for candidate in self._pool}
        for database in [database for database in self._keyspace.databases if database.store]:
            for key in _sample(database, self._rng, samples, is_volatile=is_volatile):
                found = True
                if (database.index, key) not in pooled:
                    pooled.add((database.index, key))
                    insort(self._pool, (self._score(database, key), database.index, key))
        del self._pool[:-POOL_SIZE]
        return found

    def _score(self, database: Database, key: bytes) -> int:
        """Return the idle time or the inverted LFU counter. The highest score is evicted first."""
        count = frequency(database, key)
        return idle_ms(database, key) if count is None else MAX_COUNT - count


def _sample(database: Database, rng: Random, count: int, *, is_volatile: bool) -> list[bytes]:
    """Sample up to `count` keys, only those with an expiry if volatile."""
    return database.sample_expiring(rng, count) if is_volatile else database.sample(rng, count)
