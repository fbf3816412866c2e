"""Waits for client sockets.

A busy node sleeps ten thousand times a second. With a short timeout, each `epoll_wait` would program the
hardware timer, which is slow in a virtual machine. The waits therefore share one timerfd.
"""

cimport cython
from cpython.exc cimport PyErr_SetFromErrno
from libc.errno cimport EINTR, errno
from posix.time cimport CLOCK_MONOTONIC
from posix.unistd cimport close

from shoal.node.runtime.native.system cimport (
    EPOLLIN,
    POLLIN,
    TFD_CLOEXEC,
    epoll_wait,
    poll,
    pollfd,
    set_timerfd,
    timerfd_create,
)

cdef enum:
    NO_TIMEOUT = -1


@cython.final
cdef class Poller:
    """`collect` and `linger` fill `events` and return their number."""

    def __cinit__(self, *args, **kwargs):
        self._epoll_fd = -1
        self._timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC)
        if self._timer_fd < 0:
            PyErr_SetFromErrno(OSError)

    def __init__(self, epoll):
        self._epoll_fd = epoll.fileno()
        epoll.register(self._timer_fd, EPOLLIN)

    def __dealloc__(self):
        if self._timer_fd >= 0:
            close(self._timer_fd)

    cdef int collect(self) except -1:
        return self._wait(0)

    cdef int linger(self, int64_t now_ns) except -1:
        """Wait for at least half of `LINGER_NS`. Call `stop_timer` before other code waits for the epoll."""
        if now_ns >= self._renew_at_ns:
            self._set_timer(LINGER_NS)
            self._renew_at_ns = now_ns + LINGER_NS // 2
        return self._wait(NO_TIMEOUT)

    cdef bint sleep(self, int wakeup_fd, int64_t timeout_ns) except -1:
        """Wait until a socket is ready. Returns False after the timeout, or if `wakeup_fd` is readable."""
        cdef pollfd[2] watched
        watched[0] = pollfd(self._epoll_fd, POLLIN, 0)
        watched[1] = pollfd(wakeup_fd, POLLIN, 0)
        self.stop_timer()
        with nogil:
            poll(watched, 2, timeout_ns // 1_000_000 + 1)
        return watched[0].revents != 0 and watched[1].revents == 0

    cdef int stop_timer(self) except -1:
        if self._renew_at_ns:
            self._set_timer(0)
            self._renew_at_ns = 0

    cdef int _wait(self, int timeout_ms) except -1:
        cdef int count, index
        with nogil:
            count = epoll_wait(self._epoll_fd, self.events, MAX_EVENTS, timeout_ms)
        if count < 0 and errno != EINTR:
            PyErr_SetFromErrno(OSError)
        cdef int kept = 0
        for index in range(count):
            if self.events[index].fd != self._timer_fd:
                self.events[kept] = self.events[index]
                kept += 1
        return kept

    cdef int _set_timer(self, int64_t delay_ns) except -1:
        """This also clears an earlier expiry."""
        if set_timerfd(self._timer_fd, delay_ns) < 0:
            PyErr_SetFromErrno(OSError)


cdef bint is_readable(int fd) noexcept:
    cdef pollfd watched = pollfd(fd, POLLIN, 0)
    return poll(&watched, 1, 0) != 0
