# What a compiled handler receives, and the rule that it follows.
#
# A handler runs the common case of its command and returns DONE. For anything else, such as an error, a rare
# option or an expired key, it returns DECLINED *before it changes or counts anything*. The Python handler
# then runs the command, so each error text and each rare rule exists only once. What a declining handler has
# written to `reply` and `propagated` is discarded.
#
# The caller has checked the arity, the slot of every key and the gates. A command that adds to `changes` is
# propagated as it was sent, unless it writes other commands to `propagated`.
#
# Handlers send no key events, so the lookups make them decline for a key that an observer follows. An index
# needs only the final value: `publish` reports the keys that it may list. A watcher needs only to know that
# its key has changed. `changes` says so for a command with one key, and any other declines.

cimport cython
from libc.stdint cimport int64_t

from shoal.node.dataset.native.key_entry cimport Entry
from shoal.node.dataset.native.key_store cimport KeyStore
from shoal.node.dataset.native.key_table cimport Place
from shoal.node.resp.native.buffer cimport Buffer, Slice

cdef enum Outcome:
    FAILED = -1  # an exception
    DECLINED
    DONE

cdef enum:
    # The Python handler runs a command that would touch more elements, or reply with more bytes.
    MAX_ELEMENTS = 4096
    MAX_REPLY_BYTES = 256 * 1024


@cython.final
cdef class NativeCall:
    # Set for each command
    cdef const Slice* argv
    cdef int argc
    cdef int slot  # of the first key, argv[1]
    cdef bint has_one_key

    # Set by `begin`. Valid until Python code runs a command or a turn starts; see `refresh`.
    cdef object session  # the Python `Call`, for `rng` and `encoding_limits`
    cdef object db
    cdef int resp
    cdef int64_t now_ms, steady_ms
    cdef bint is_propagating
    cdef bint hides_expired, ignores_expiry  # the expiry mode
    cdef KeyStore store
    cdef object keyspace, lfu_settings
    cdef dict watchers, held_values
    cdef tuple observed, indexed  # the `KeyFilter` of each observer of writes, and of each index
    cdef bint reports_misses
    cdef dict to_index  # an ordered set of keys
    cdef Py_ssize_t max_table_bytes  # the size of the store at which the node reaches `maxmemory`

    cdef bint has_uncounted_change  # whether the container at `place` may have changed in place
    cdef Place place  # of the key that was looked up last

    # Results
    cdef Buffer reply, propagated
    cdef int more_propagated  # the number of commands in `propagated` after the first
    cdef int64_t changes, hits, misses
    cdef object key_watchers  # to be told if the command adds to `changes`

    cdef int begin(self, session) except -1
    cdef int publish(self) except -1
    cdef int refresh(self) except -1
    cdef int end(self) except -1
    cdef bint is_over_limit(self) noexcept
    cdef void prefetch(self, const Slice* keys, const int* slots, int count) noexcept

    # The container at the first key
    cdef object find(self)
    cdef object find_for_change(self)
    cdef int count_read(self) except -1
    cdef int touch(self) except -1
    cdef int add(self, value) except -1
    cdef int remove(self) except -1
    cdef int recount(self) except -1
    cdef void count_growth(self, Py_ssize_t added) noexcept

    # Any key. `count_read`, `touch` and `remove` then apply to it.
    cdef bint look_up(self, int position) noexcept
    cdef bint look_up_for_change(self, int position) except -1
    cdef bint look_up_for_bookkeeping(self, int position) except -1
    cdef void count_lookup(self) noexcept
    cdef void prefetch_keys(self, int step) noexcept
    cdef int store_string(self, Slice text, int64_t expiry_ms) except -1
    cdef bint _may_change(self, int position, type created) except -1
    cdef bint _is_unobserved(self, tuple observed, type created) except -1
    cdef int _note_for_indexes(self, type kind) except -1
    cdef int _record_write(self, Entry* entry) except -1


ctypedef Outcome (*HandlerFunction)(NativeCall call) except FAILED


@cython.final
cdef class Handler:
    cdef HandlerFunction run


cdef Handler handler(HandlerFunction run)
