cimport cython
from libc.stdint cimport int64_t

from shoal.node.runtime.native.system cimport epoll_event

cdef enum:
    # More ready sockets wait for the next turn, which keeps it short. epoll rotates through them.
    MAX_EVENTS = 256
    LINGER_NS = 1_000_000


@cython.final
cdef class Poller:
    cdef epoll_event[MAX_EVENTS] events

    cdef int _epoll_fd, _timer_fd
    cdef int64_t _renew_at_ns  # 0 while the timer is stopped

    cdef int collect(self) except -1
    cdef int linger(self, int64_t now_ns) except -1
    cdef bint sleep(self, int wakeup_fd, int64_t timeout_ns) except -1
    cdef int stop_timer(self) except -1

    cdef int _wait(self, int timeout_ms) except -1
    cdef int _set_timer(self, int64_t delay_ns) except -1


cdef bint is_readable(int fd) noexcept
