# The C types of `plain/pipelines.py`.

cimport cython

from shoal.node.server.native cimport output

cdef unsigned char _LF, _MINUS, _ZERO, _NINE
cdef unsigned char _BULK, _VERBATIM, _ARRAY, _SET, _PUSH, _MAP, _ATTRIBUTES, _NACK
cdef long long _MAX_LENGTH
cdef Py_ssize_t MAX_REQUESTS, MAX_REQUEST_BYTES, MAX_REPLY_BYTES


@cython.final
cdef class Framer:
    cdef long long missing, _number, _bulk_left
    cdef bint is_nack
    cdef unsigned char _kind

    @cython.locals(size=Py_ssize_t, step=Py_ssize_t, byte=cython.uchar)
    cdef Py_ssize_t find_end(self, bytes data, Py_ssize_t at) except -2

    @cython.locals(kind=cython.uchar)
    cdef void _end_line(self) noexcept


@cython.locals(framer=Framer, end=Py_ssize_t)
cpdef list split_values(bytes data, Py_ssize_t at=*)


@cython.final
@cython.freelist(256)
cdef class Request:
    cdef public ClientPipeline client
    cdef public UpstreamPipeline upstream
    cdef public object operation, finish, sent_ms
    cdef public bytes data, reply
    cdef public int slot, key_position
    cdef public Py_ssize_t count
    cdef public bint may_write


cdef class ClientPipeline:
    cdef public object session, requests
    cdef object _append, _take_first
    cdef public Py_ssize_t request_bytes, in_flight, window
    cdef public bint is_paused
    cdef public set written
    cdef public dict fast_path_upstreams, fast_path_blocking_upstreams
    cdef public int database_slot, exclusive_slot

    cpdef bint is_full(self) except -1
    cpdef add(self, Request request)

    @cython.locals(request=Request, ran_python=bint)
    cpdef bint pass_replies(self) except -1


cdef class UpstreamPipeline:
    cdef public object session, requests, incarnation
    cdef public bint was_used
    cdef object _append, _take_first
    cdef list _outgoing, _pieces
    cdef Framer _framer
    cdef bint _is_reply

    cpdef send(self, Request request)

    cpdef write(self, bytes data)

    @cython.locals(
        framer=Framer, pieces=list, at=Py_ssize_t, end=Py_ssize_t, ran_python=bint, request=Request
    )
    cpdef bint receive(self, bytes data) except -1

    @cython.locals(client=ClientPipeline)
    cdef bint _answer(self, Request request, bytes reply) except -1
