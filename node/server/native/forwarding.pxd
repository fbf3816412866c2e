cimport cython

from shoal.node.resp.native.buffer cimport Buffer, Slice
from shoal.node.server.native cimport pipelines
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.dispatch cimport NativeDispatcher
from shoal.node.server.native.requests cimport Request, Share
from shoal.node.server.native.splitting cimport Splitter

cdef enum Strategy:
    UNKNOWN
    BY_PYTHON
    SIMPLE
    SPLIT  # if its keys are in several slots
    POP  # which `at-least-once-pops` may have to remember
    BLOCKING_POP
    BLOCKING
    STREAM_READ  # which waits if it has BLOCK
    BY_BODY  # a script
    BY_DIGEST
    BEGIN  # MULTI
    END  # EXEC


@cython.final
cdef class Forwarder:
    cdef NativeDispatcher _dispatcher
    cdef Splitter _splitter
    cdef object _acl, _is_simple, _execute_watched, _config, _gates, _routes, _scripts
    cdef list _owners
    cdef bytearray _strategies  # by `Command.index`
    cdef Buffer _arguments

    # The command that was read last
    cdef Request _request
    cdef Command _command

    cdef bint forward(self, session, pipeline, Share* share) except -1
    cdef bint allows_quick_turn(self, Share* share) except -1
    cdef int receive(self, upstream, Slice data) except -1
    cdef bint _forward_next(self, pipelines.ClientPipeline client, Share* share) except -1
    cdef bint _forward_transaction(self, pipelines.ClientPipeline client, Share* share, Share ahead) except -1
    cdef bint _send_blocking(
        self, pipelines.ClientPipeline client, int slot, Share* share, Share end
    ) except -1
    cdef Strategy _read(self, Share* share) except UNKNOWN
    cdef Strategy _strategy_for(self, Command command) except UNKNOWN
    cdef int _slot(self, pipelines.ClientPipeline client) except -2
    cdef int _slot_by_declaration(self, pipelines.ClientPipeline client) except -2
    cdef object _upstream(self, pipelines.ClientPipeline client, int slot)
    cdef bint _has_script(self, upstream, Strategy strategy) except -1
