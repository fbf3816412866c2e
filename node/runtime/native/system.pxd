# The system calls of the event loop.

cdef extern from "<sys/socket.h>" nogil:
    ssize_t recv(int fd, void* buffer, size_t size, int flags)
    ssize_t send(int fd, const void* data, size_t size, int flags)


cdef extern from "<poll.h>" nogil:
    struct pollfd:
        int fd
        short events, revents

    enum:
        POLLIN

    int poll(pollfd* fds, unsigned count, int timeout_ms)


cdef extern from * nogil:
    """
    #ifdef __linux__
    #include <sys/epoll.h>
    #include <sys/timerfd.h>
    #define set_timerfd(fd, ns) timerfd_settime(fd, 0, &(struct itimerspec){.it_value.tv_nsec = ns}, NULL)
    #else
    /* Other systems never run this loop, but it has to compile there. */
    struct epoll_event { unsigned events; struct { int fd; } data; };
    #define EPOLLIN 1
    #define EPOLLOUT 4
    #define TFD_CLOEXEC 0
    #define epoll_wait(fd, events, count, timeout_ms) (errno = ENOSYS, -1)
    #define timerfd_create(clock_id, flags) (errno = ENOSYS, -1)
    #define set_timerfd(fd, ns) (errno = ENOSYS, -1)
    #endif
    """
    struct epoll_event:
        unsigned events
        int fd "data.fd"

    enum:
        EPOLLIN
        EPOLLOUT
        TFD_CLOEXEC

    int epoll_wait(int fd, epoll_event* events, int count, int timeout_ms)
    int timerfd_create(int clock_id, int flags)
    int set_timerfd(int fd, long delay_ns)  # less than a second; 0 stops the timer
