"""Compiled sets and hashes. `types/pure_sets.py` and `types/pure_hashes.py` document their methods."""

cimport cython
from cpython.object cimport PyTypeObject
from cpython.ref cimport Py_INCREF

from shoal.node.dataset.native cimport expiry_table, table
from shoal.node.dataset.native.expiry_table cimport FieldExpiries
from shoal.node.dataset.native.table_mapping cimport (
    KEYS_AND_VALUES, VALUES, iterate, put_object, share_interpreter
)

from math import inf

from shoal.node.dataset.structures.invariants import ensure

cdef extern from "Python.h":
    void Py_SET_TYPE(object instance, PyTypeObject* kind)


@cython.no_gc
cdef class SetValue(TableMapping):
    @classmethod
    def of(cls, members):
        cdef SetValue result = <SetValue?>cls()
        cdef list listed = members if type(members) is list else list(members)
        cdef Py_ssize_t done
        for done, member in enumerate(listed, 1):
            put_object(result, member, None, len(listed) - done)
            share_interpreter(done)
        return result


@cython.no_gc
cdef class HashValue(TableMapping):
    def __cinit__(self):
        self.data.has_values = True

    def __dealloc__(self):
        expiry_table.release(&self.times)

    @property
    def expiries(self):
        return expiry_table.view(self, &self.times) if isinstance(self, ExpiringHash) else None

    @expiries.setter
    def expiries(self, FieldExpiries expiries not None):
        cdef FieldExpiries other = expiries.copy()
        self.times, other.own = other.own, self.times

    def replace(self, field, content):
        return put_object(self, field, content, 0)

    def put_pairs(self, words):
        cdef Py_ssize_t index, added = 0, count = len(words) // 2
        if len(words) % 2:
            raise ValueError("the last field has no value")
        for index in range(count):
            added += put_object(self, words[2 * index], words[2 * index + 1], count - index - 1)
            if expiry_table.size(&self.times):
                self.expiries.discard(words[2 * index])
            share_interpreter(index + 1)
        return added

    def flattened(self):
        return iterate(self, KEYS_AND_VALUES, None)

    def pairs(self):
        strings = iterate(self, KEYS_AND_VALUES, None)
        return zip(strings, strings)

    def contents(self):
        return list(iterate(self, VALUES, None))

    def expiring(self):
        if type(self) is HashValue:
            # Extension types forbid assigning to `__class__`. These two have the same layout, so it is safe.
            Py_INCREF(ExpiringHash)
            Py_SET_TYPE(self, <PyTypeObject*>ExpiringHash)
        return <ExpiringHash?>self


@cython.no_gc
cdef class ExpiringHash(HashValue):
    def put(self, key, value):
        is_new = put_object(self, key, value, 0)
        self.expiries.discard(key)
        return is_new

    def discard(self, key):
        existed = TableMapping.discard(self, key)
        self.expiries.discard(key)
        return existed

    def clear(self):
        expiry_table.release(&self.times)
        TableMapping.clear(self)

    def pieces(self):
        return TableMapping.pieces(self) + self.expiries.pieces()

    def copied(self):
        result = TableMapping.copied(self)
        expiry_table.copy(&self.times, &(<HashValue>result).times)
        return result

    def __reduce__(self):
        return type(self), (self.copy(),), (None, {"expiries": self.expiries.copy()})

    def memory_bytes(self):
        return TableMapping.memory_bytes(self) + expiry_table.memory_bytes(&self.times)

    def take_due(self, now_ms, limit=inf):
        expired = []
        while len(expired) < limit and (field := self.expiries.pop_due(now_ms)) is not None:
            TableMapping.discard(self, field)
            expired.append(field)
        return expired

    def at_time(self, now_ms):
        cdef HashValue left = HashValue()
        cdef Py_ssize_t done
        table.copy(&self.data, &left.data)
        for done, (field, at_ms) in enumerate(self.expiries.at.items(), 1):
            if at_ms > now_ms:
                break
            left.discard(field)
            share_interpreter(done)
        return left

    def check(self):
        TableMapping.check(self)
        self.expiries.check()
        ensure(all(map(self.__contains__, self.expiries.at)), "only fields that are there expire")
