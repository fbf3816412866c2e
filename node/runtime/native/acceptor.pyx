"""Accepts clients within a quick turn. The reference is `accept_some` with `Reactor.accept`.

That takes twelve system calls for each client, and this takes five. On Linux, a socket inherits the options
of its listener (see `set_client_options`).
"""

cimport cython
from libc.errno cimport EAGAIN, errno

from shoal.node.runtime.native.poller cimport is_readable

from socket import SocketType
from time import perf_counter

from shoal.node.runtime.network.listener import ACCEPT_SECONDS, address_of


cdef extern from * nogil:
    """
    #include <netinet/in.h>
    #include <sys/socket.h>
    #ifdef __linux__
    #define NONBLOCKING_STREAM (SOCK_STREAM | SOCK_NONBLOCK)
    #define accept_nonblocking(fd, peer, size) accept4(fd, peer, size, SOCK_NONBLOCK | SOCK_CLOEXEC)
    #else
    /* Other systems never run this, but it has to compile there. */
    #define NONBLOCKING_STREAM 0
    #define accept_nonblocking(fd, peer, size) (errno = ENOSYS, -1)
    #endif
    """
    ctypedef unsigned socklen_t

    struct sockaddr:
        pass

    struct sockaddr_in:
        unsigned short sin_family, sin_port
        unsigned ip "sin_addr.s_addr"

    enum:
        AF_INET
        NONBLOCKING_STREAM

    int accept_nonblocking(int fd, sockaddr* peer, socklen_t* size)
    int getsockname(int fd, sockaddr* local, socklen_t* size)
    unsigned short ntohs(unsigned short number)


@cython.final
cdef class Acceptor:
    def __cinit__(self, reactor):
        self._admit = reactor.admit
        self._listeners = reactor.client_listeners
        self._config = reactor.server.config
        self._sessions = reactor.server.sessions

    cdef bint accept(self, int fd) except -1:
        """Returns False if Python has to go on: for another kind of socket, a full node or an error."""
        cdef sockaddr_in peer
        cdef socklen_t size
        cdef int client
        if fd not in self._listeners:
            return False
        cdef double until = perf_counter() + ACCEPT_SECONDS
        for _ in range(self._config.max_new_connections_per_cycle):
            if len(self._sessions) >= self._config.maxclients:
                return False
            size = sizeof(peer)  # another family's address is cut short
            client = accept_nonblocking(fd, <sockaddr*>&peer, &size)
            if client < 0:
                return errno == EAGAIN
            sock = SocketType(peer.sin_family, NONBLOCKING_STREAM, 0, client)
            address = _text(&peer) if peer.sin_family == AF_INET else address_of(sock, peer=True)
            self._admit(sock, address, _local_address(sock, client))
            # Asking is much cheaper than a failed call, for which the kernel makes a socket in vain.
            if not is_readable(fd) or perf_counter() > until:
                break
        return True


cdef str _local_address(sock, int fd):
    cdef sockaddr_in local
    cdef socklen_t size = sizeof(local)
    if getsockname(fd, <sockaddr*>&local, &size) == 0 and local.sin_family == AF_INET:
        return _text(&local)
    return address_of(sock, peer=False)


cdef str _text(const sockaddr_in* address):
    cdef const unsigned char* ip = <const unsigned char*>&address.ip
    return f"{ip[0]:d}.{ip[1]:d}.{ip[2]:d}.{ip[3]:d}:{ntohs(address.sin_port):d}"
