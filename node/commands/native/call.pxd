# What a compiled handler receives, and the rule that it follows.
#
# A handler runs the common case of its command and returns DONE. For anything else, such as an error, a rare
# option or an expired key, it returns DECLINED *before it changes or counts anything*. The Python handler
# then runs the command, so each error text and each rare rule exists only once. What a declining handler has
# written to `reply` and `propagated` is discarded.
#
# The caller has checked the arity, the slot of every key and the gates. A handler records each change with
# `changed`, as one in Python does. The command is then propagated as it was sent, unless it has written other
# commands to `propagated`. Once it is done, `report` delivers the records to watchers and observers.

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
    # Most handlers leave a command to Python if it would touch more elements, or reply with more bytes. One
    # that goes further must let other threads run (`long_calls.py`), and must not repeat data in its reply.
    MAX_ELEMENTS = 4096
    MAX_REPLY_BYTES = 256 * 1024
    MAX_COPIED_BYTES = 16 * 1024  # a longer string is sent from its object, if possible


@cython.final
cdef class NativeCall:
    # Set for each command
    cdef const Slice* argv
    cdef int argc
    cdef int slot  # of the first key, argv[1]
    cdef bint can_wait  # whether the client may block
    cdef bint may_attach  # not if a script reads the reply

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
    cdef tuple observed, observed_bookkeeping, indexed  # the `KeyFilter` of each observer and index
    cdef bint reports_misses
    cdef Py_ssize_t max_table_bytes  # the size of the store at which the node reaches `maxmemory`

    cdef bint has_uncounted_change  # whether the container at `place` may have changed in place
    cdef Place place  # of the key that was looked up last
    cdef type _stored_class  # of its value while `place.entry` is NULL, or None

    # Results
    cdef Buffer reply, propagated
    cdef list attached  # (position in `reply`, string) for each long string that it leaves out
    cdef int more_propagated  # the number of commands in `propagated` after the first
    cdef int64_t changes, hits, misses
    cdef list records  # (key, change, event), only of keys that are watched or observed
    cdef dict to_index  # an ordered set of keys
    cdef object wait  # the `KeyWait` of `wait_for_keys`
    cdef list again  # the command that serves the waiting client, if it is not this one

    cdef int begin(self, session) except -1
    cdef int publish(self) except -1
    cdef int report(self) except -1
    cdef int refresh(self) except -1
    cdef int end(self) except -1
    cdef bint is_over_limit(self) noexcept
    cdef void prefetch(self, const Slice* keys, const int* slots, int count) noexcept
    cdef Outcome wait_for_keys(self, int first, int count, type kind, int64_t timeout_ms) except FAILED

    cdef bint attach(self, bytes text) except -1
    cdef int discard_reply(self, Py_ssize_t position) except -1

    # Lookups. Each sets `place`.
    cdef object find(self)
    cdef object find_at(self, int position)
    cdef object find_for_change(self)
    cdef object find_for_change_at(self, int position)
    cdef bint look_up(self, int position) noexcept
    cdef bint look_up_for_change(self, int position) except -1
    cdef void prefetch_keys(self, int step) noexcept

    # The key at `place`
    cdef int count_read(self) except -1
    cdef void count_lookup(self) noexcept
    cdef int touch(self) except -1
    cdef int add(self, value) except -1
    cdef int store_string(self, Slice text, int64_t expiry_ms) except -1
    cdef int store_value(self, value, int64_t expiry_ms) except -1
    cdef int remove(self) except -1
    cdef int recount(self) except -1
    cdef void count_growth(self, Py_ssize_t added) noexcept
    cdef int _note_write(self, Entry* entry, type kind) except -1
    cdef int _note_for_indexes(self, type kind) except -1

    # Its changes. See the methods of `Database`.
    cdef int changed(self, str event, int64_t elements) except -1
    cdef int changed_unwatched(self, str event, int64_t elements) except -1
    cdef int changed_unpropagated(self) except -1
    cdef int announce(self, str event) except -1
    cdef int _record(self, change, str event, tuple observed) except -1


ctypedef Outcome (*HandlerFunction)(NativeCall call) except FAILED


@cython.final
cdef class Handler:
    cdef HandlerFunction run


cdef Handler handler(HandlerFunction run)
