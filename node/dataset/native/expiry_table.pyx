"""Names in the order of their expiries: the fields of a hash, or the keys of such hashes.

A few names are records in one block: six bytes of time, one of size, and the name. With more names, or one
that does not fit in a record, the table uses two B-trees until it is empty. One has the times with their
names. The other leads from a name's hash to its time, so a name is stored only once. A copy shares their
nodes, and so takes constant time. Both forms order equal times by name.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Realloc
from libc.stdint cimport uint8_t
from libc.string cimport memcmp, memcpy, memmove

from shoal.node.dataset.native cimport btree
from shoal.node.dataset.native.allocation cimport allocated
from shoal.node.dataset.native.btree cimport TEXT_AND_KEY, Cursor, Ranks, Tree
from shoal.node.dataset.native.btree_items cimport Item, set_text, text_of
from shoal.node.dataset.native.btree_nodes cimport first_key
from shoal.node.dataset.native.hash_index cimport hash_of
from shoal.node.resp.native.buffer cimport equals, slice_of, to_bytes

from collections.abc import ItemsView, Mapping, ValuesView
from operator import itemgetter

from shoal.node.dataset.structures.invariants import ensure

cdef enum:
    TIME_BYTES = 6
    HEAD_BYTES = 7
    MAX_NAME_BYTES = 255
    MAX_RECORDS = 128
    HASH_BITS = 31  # four bytes in a leaf

cdef int64_t EXACT_INTEGERS = 1LL << 53  # in a double
cdef int64_t LEAST_NORMAL_BITS = 1LL << 52


cdef struct Trees:
    Tree by_time  # an item's key is a score, and its text is the name
    Tree by_hash  # an item's key is a hash, and its value is a score


cdef struct Lookup:
    double name_hash
    Py_ssize_t hash_rank  # of the name's item, or where it belongs
    Py_ssize_t time_rank  # if the name exists


cdef Py_ssize_t size(const ExpiryTable* table) noexcept:
    return _trees(table).by_time.size if table.has_trees else table.records


cdef int64_t find(const ExpiryTable* table, Slice name) except -2:
    """Return a name's expiry, or NO_TIME."""
    cdef Lookup found
    if table.has_trees:
        return _look_up(_trees(table), name, &found)
    cdef char* record = _record_of(table, name)
    return NO_TIME if record is NULL else _time_in(record)


cdef int64_t earliest(const ExpiryTable* table) noexcept:
    """NO_TIME if the table is empty."""
    if not size(table):
        return NO_TIME
    if table.has_trees:
        return _time_of(first_key(_trees(table).by_time.root))
    return _time_in(<char*>table.storage)


cdef bint put(ExpiryTable* table, Slice name, int64_t at_ms) except -1:
    """Return whether the time is earlier than all that the table had. One before 1970 becomes 0."""
    at_ms = max(at_ms, 0)
    cdef bint is_earliest = not 0 <= earliest(table) <= at_ms
    if not table.has_trees and not _put_record(table, name, at_ms):
        _build_trees(table)
    if table.has_trees:
        _put_items(_trees(table), name, at_ms)
    return is_earliest


cdef bint discard(ExpiryTable* table, Slice name) except -1:
    """Return whether the name had an expiry."""
    cdef bint existed = _remove_items(_trees(table), name) if table.has_trees else _remove_record(table, name)
    if existed and not size(table):
        release(table)
    return existed


cdef int copy(const ExpiryTable* table, ExpiryTable* target) except -1:
    """Fill an empty table."""
    if table.has_trees:
        _start_trees(target)
        _trees(target)[0] = Trees(btree.copy(&_trees(table).by_time), btree.copy(&_trees(table).by_hash))
    elif table.records:
        if not _resize(target, table.block_bytes):
            raise MemoryError
        memcpy(target.storage, table.storage, table.block_bytes)
        target.block_bytes = table.block_bytes
        target.records = table.records


cdef void release(ExpiryTable* table) noexcept:
    if table.has_trees:
        btree.release(&_trees(table).by_time)
        btree.release(&_trees(table).by_hash)
    PyMem_Free(table.storage)
    table[0] = ExpiryTable(NULL, 0, 0, False)


cdef Py_ssize_t memory_bytes(const ExpiryTable* table) noexcept:
    if not table.has_trees:
        return allocated(table.block_bytes)
    cdef Trees* trees = _trees(table)
    return sizeof(Trees) + btree.memory_bytes(&trees.by_time, True) + btree.memory_bytes(&trees.by_hash, True)


# --- the block -------------------------------------------------------------------------------------------


cdef inline int64_t _time_in(const char* record) noexcept:
    cdef int64_t at_ms = 0
    cdef int index
    for index in range(TIME_BYTES):
        at_ms = at_ms << 8 | <uint8_t>record[index]
    return at_ms


cdef inline Slice _name_in(const char* record) noexcept:
    return Slice(record + HEAD_BYTES, <uint8_t>record[TIME_BYTES])


cdef inline char* _after(char* record) noexcept:
    return record + HEAD_BYTES + _name_in(record).size


cdef inline char* _end(const ExpiryTable* table) noexcept:
    return <char*>table.storage + table.block_bytes


cdef char* _record_of(const ExpiryTable* table, Slice name) noexcept:
    cdef char* record = <char*>table.storage
    for _ in range(table.records):
        if equals(_name_in(record), name):
            return record
        record = _after(record)
    return NULL


cdef inline bint _precedes(const char* record, int64_t at_ms, Slice name) noexcept:
    cdef int64_t own_ms = _time_in(record)
    cdef Slice own = _name_in(record)
    if own_ms != at_ms:
        return own_ms < at_ms
    return (memcmp(own.data, name.data, min(own.size, name.size)) or own.size - name.size) < 0


cdef bint _put_record(ExpiryTable* table, Slice name, int64_t at_ms) except -1:
    """Returns False, and changes nothing, if the block cannot hold it."""
    cdef char* record = _record_of(table, name)
    cdef int index
    if name.size > MAX_NAME_BYTES or at_ms >> 8 * TIME_BYTES:
        return False
    if record is not NULL:
        _cut(table, record)
    elif table.records == MAX_RECORDS:
        return False
    elif not _resize(table, table.block_bytes + HEAD_BYTES + name.size):
        raise MemoryError
    record = <char*>table.storage
    while record < _end(table) and _precedes(record, at_ms, name):
        record = _after(record)
    memmove(record + HEAD_BYTES + name.size, record, _end(table) - record)
    for index in range(TIME_BYTES):
        record[TIME_BYTES - 1 - index] = <char>(at_ms >> 8 * index)
    record[TIME_BYTES] = <char>name.size
    memcpy(record + HEAD_BYTES, name.data, name.size)
    table.block_bytes += HEAD_BYTES + name.size
    table.records += 1
    return True


cdef bint _remove_record(ExpiryTable* table, Slice name) noexcept:
    cdef char* record = _record_of(table, name)
    if record is NULL:
        return False
    _cut(table, record)
    _resize(table, table.block_bytes)  # without memory, it just stays larger
    return True


cdef void _cut(ExpiryTable* table, char* record) noexcept:
    cdef char* following = _after(record)
    memmove(record, following, _end(table) - following)
    table.block_bytes -= following - record
    table.records -= 1


cdef bint _resize(ExpiryTable* table, Py_ssize_t block_bytes) noexcept:
    cdef void* block = PyMem_Realloc(table.storage, block_bytes)
    if block is not NULL:
        table.storage = block
    return block is not NULL


cdef list _unpacked(const ExpiryTable* table):
    cdef char* record = <char*>table.storage
    cdef list items = []
    for _ in range(table.records):
        items.append((to_bytes(_name_in(record)), _time_in(record)))
        record = _after(record)
    return items


# --- the trees -------------------------------------------------------------------------------------------


cdef inline Trees* _trees(const ExpiryTable* table) noexcept:
    return <Trees*>table.storage


cdef double _score_of(int64_t at_ms) noexcept:
    """A different score for each time, in the same order. Valkey's files can have any time of 63 bits.

    Usual times become negative integers. The others become the bits of positive doubles, which just suffice.
    """
    cdef double score = at_ms - EXACT_INTEGERS
    cdef int64_t bits = at_ms - EXACT_INTEGERS + LEAST_NORMAL_BITS
    if at_ms >= EXACT_INTEGERS:
        memcpy(&score, &bits, sizeof(score))
    return score


cdef int64_t _time_of(double score) noexcept:
    cdef int64_t bits = 0
    memcpy(&bits, &score, sizeof(score))
    return (<int64_t>score if score < 0 else bits - LEAST_NORMAL_BITS) + EXACT_INTEGERS


def _with_time(tuple item):
    return item[0], _time_of(item[1])


cdef int _start_trees(ExpiryTable* empty) except -1:
    empty.storage = PyMem_Calloc(1, sizeof(Trees))
    if empty.storage is NULL:
        raise MemoryError
    empty.has_trees = True


cdef int _build_trees(ExpiryTable* table) except -1:
    cdef ExpiryTable other = ExpiryTable(NULL, 0, 0, False)
    try:
        _start_trees(&other)
        for name, at_ms in _unpacked(table):
            _put_items(_trees(&other), slice_of(name), at_ms)
        table[0], other = other, table[0]
    finally:
        release(&other)


cdef int64_t _look_up(const Trees* trees, Slice name, Lookup* found) except -2:
    """Return the expiry, or NO_TIME. Names with one hash and one time have equal items, so any will do."""
    cdef Item hint, item
    cdef Cursor by_hash, by_time
    found.name_hash = hash_of(name) >> (64 - HASH_BITS)
    by_hash = btree.bisect(&trees.by_hash, &found.name_hash, NULL, False)
    found.hash_rank = by_hash.rank
    while found.hash_rank < trees.by_hash.size:
        btree.read(&by_hash, 1, &hint)
        if hint.key != found.name_hash:
            break
        by_time = btree.bisect(&trees.by_time, &hint.value, &name, False)
        found.time_rank = by_time.rank
        if found.time_rank < trees.by_time.size:
            btree.read(&by_time, 0, &item)
            if item.key == hint.value and equals(item.text, name):
                return _time_of(item.key)
        found.hash_rank += 1
    return NO_TIME


cdef int _put_items(Trees* trees, Slice name, int64_t at_ms) except -1:
    """A MemoryError leaves the trees as they were."""
    cdef Lookup found
    cdef Item item, hint
    cdef int64_t old_ms = _look_up(trees, name, &found)
    if old_ms == at_ms:
        return 0
    item.key = _score_of(at_ms)
    item.value = 0
    _owner = set_text(&item, name, None, MAX_NAME_BYTES)
    hint.key = found.name_hash
    hint.value = item.key
    hint.text = Slice(b"", 0)
    hint.shared = NULL
    cdef Py_ssize_t rank = btree.bisect(&trees.by_time, &item.key, &name, False).rank
    if old_ms != NO_TIME:
        btree.unshare(&trees.by_time, found.time_rank)
    btree.insert(&trees.by_time, rank, &item)
    try:
        if old_ms == NO_TIME:
            return btree.insert(&trees.by_hash, found.hash_rank, &hint)
        btree.replace(&trees.by_hash, found.hash_rank, &hint)
    except MemoryError:
        btree.remove(&trees.by_time, rank, rank + 1)
        raise
    found.time_rank += rank <= found.time_rank
    return btree.remove(&trees.by_time, found.time_rank, found.time_rank + 1)


cdef bint _remove_items(Trees* trees, Slice name) except -1:
    cdef Lookup found
    if _look_up(trees, name, &found) == NO_TIME:
        return False
    btree.unshare(&trees.by_time, found.time_rank)
    btree.remove(&trees.by_hash, found.hash_rank, found.hash_rank + 1)
    btree.remove(&trees.by_time, found.time_rank, found.time_rank + 1)
    return True


# --- for Python ------------------------------------------------------------------------------------------


cdef FieldExpiries view(owner, ExpiryTable* table):
    cdef FieldExpiries expiries = FieldExpiries.__new__(FieldExpiries)
    expiries.owner = owner
    expiries.table = table
    return expiries


cdef object _items(const ExpiryTable* table):
    """The table may change during the iteration."""
    if not table.has_trees:
        return iter(_unpacked(table))
    return map(_with_time, btree.iterate(&_trees(table).by_time, Ranks(0, size(table), 1), TEXT_AND_KEY))


@cython.final
@cython.no_gc
cdef class FieldExpiries:
    """`structures/field_expiries.py` documents the methods."""

    def __cinit__(self):
        self.table = &self.own

    def __init__(self, expiries=()):
        for field, at_ms in expiries:
            self.set(field, at_ms)

    def __dealloc__(self):
        release(&self.own)

    def __reduce__(self):
        return type(self), (list(_items(self.table)),)

    @property
    def at(self):
        return _Times(self)

    @property
    def memory_bytes(self):
        return memory_bytes(self.table)

    def set(self, bytes field not None, int64_t at_ms):
        return put(self.table, slice_of(field), at_ms)

    def discard(self, field):
        return isinstance(field, bytes) and discard(self.table, slice_of(<bytes>field))

    def next_ms(self):
        return earliest(self.table) if size(self.table) else None

    def has_due(self, int64_t now_ms):
        return 0 <= earliest(self.table) <= now_ms

    def pop_due(self, int64_t now_ms):
        if not 0 <= earliest(self.table) <= now_ms:
            return None
        cdef bytes field = self.next()[1]
        discard(self.table, slice_of(field))
        return field

    def count_due(self, int64_t now_ms):
        cdef double score = _score_of(now_ms)
        if self.table.has_trees:
            return btree.bisect(&_trees(self.table).by_time, &score, NULL, True).rank
        return sum([at_ms <= now_ms for _, at_ms in _unpacked(self.table)])

    def next(self):
        cdef Item item
        if not size(self.table):
            return None
        if not self.table.has_trees:
            return earliest(self.table), to_bytes(_name_in(<char*>self.table.storage))
        btree.read_at(&_trees(self.table).by_time, 0, &item)
        return _time_of(item.key), text_of(&item)

    def pieces(self):
        cdef Trees* trees = _trees(self.table)
        return btree.pieces(&trees.by_time) + btree.pieces(&trees.by_hash) if self.table.has_trees else []

    def copy(self):
        cdef FieldExpiries other = FieldExpiries.__new__(FieldExpiries)
        copy(self.table, other.table)
        return other

    def check(self):
        cdef bint is_sorted = True, is_found = True
        cdef Py_ssize_t counted = 0
        previous = ()
        for name, at_ms in _items(self.table):
            is_sorted &= previous < (at_ms, name)
            is_found &= find(self.table, slice_of(name)) == at_ms
            counted += HEAD_BYTES + len(name)
            previous = at_ms, name
        ensure(is_sorted, "each expiry is greater than the one before")
        ensure(is_found, "each name leads to its expiry")
        if self.table.has_trees:
            btree.check(&_trees(self.table).by_time)
            btree.check(&_trees(self.table).by_hash)
            ensure(_trees(self.table).by_hash.size == size(self.table), "each name has one hash")
        else:
            ensure(counted == self.table.block_bytes, "the bytes of the expiries are counted")


@cython.no_gc
cdef class _TimeLookup:
    cdef FieldExpiries expiries

    def __cinit__(self, FieldExpiries expiries not None):
        self.expiries = expiries

    cdef int64_t _find(self, name) except -2:
        return find(self.expiries.table, slice_of(<bytes>name)) if isinstance(name, bytes) else NO_TIME

    def __len__(self):
        return size(self.expiries.table)

    def __contains__(self, name):
        return self._find(name) != NO_TIME

    def __getitem__(self, name):
        cdef int64_t at_ms = self._find(name)
        if at_ms == NO_TIME:
            raise KeyError(name)
        return at_ms

    def get(self, name, default=None, /):
        cdef int64_t at_ms = self._find(name)
        return default if at_ms == NO_TIME else at_ms

    def __iter__(self):
        return map(itemgetter(0), _items(self.expiries.table))

    def items(self):
        return _Items(self)

    def values(self):
        return _Values(self)


class _Times(_TimeLookup, Mapping):
    """A read-only view of the expiries by name."""

    __slots__ = ()


class _Items(ItemsView):
    def __iter__(self):
        return _items((<_TimeLookup?>self._mapping).expiries.table)


class _Values(ValuesView):
    def __iter__(self):
        return map(itemgetter(1), self._mapping.items())
