"""Runs the writes from the source of a slot migration straight from their bytes.

`SlotLoader.apply` is the reference. It gets all that is unusual, so only it can fail an import.
"""

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.dataset.native.keyspace_state cimport KeyspaceState
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.server.native.commands cimport HANDLER, Command
from shoal.node.server.native.dispatch cimport MAX_BATCH_ARGUMENTS
from shoal.node.server.native.handler_call cimport call_handler
from shoal.node.server.native.requests cimport Request, read, skip


cdef bint run_imported(NativeDispatcher dispatcher, importing, Share* share) except -1:
    """Run the next writes of a `SlotImport`, within its share of the turn. Returns whether it ran any."""
    cdef KeyspaceState keyspace = dispatcher._keyspace
    cdef Py_ssize_t start = share.size
    if not _is_compiled_write(dispatcher.peek(share)):
        return False
    dispatcher.publish()
    if not importing.is_accepting():
        return False
    was_replaying = keyspace.is_replaying
    keyspace.is_replaying = True
    try:
        dispatcher.enter(importing.writer, share)
        _run_writes(dispatcher, importing.slot_bitmap, share)
        dispatcher.publish()
    finally:
        keyspace.is_replaying = was_replaying
    dispatcher.needs_full_turn = True
    importing.count_input(share.size - start)
    return share.size > start


cdef bint _is_compiled_write(Command command) noexcept:
    if command is None or command.run is NULL or command.kind != HANDLER:
        return False
    return command.changes_data and command.key_count == 1


cdef int _run_writes(NativeDispatcher dispatcher, bytes slot_bitmap, Share* share) except -1:
    cdef Request request
    cdef int slot
    home_slot = dispatcher.call.db.home_slot
    while not (dispatcher.is_share_over or dispatcher.is_over_limit()):
        if not _read_write(dispatcher, share[0], &request):
            break
        slot = request.slot if home_slot is None else home_slot
        if not slot_bitmap[slot >> 3] >> (slot & 7) & 1 or not _apply(dispatcher, &request):
            break
        skip(share, &request)
        dispatcher.is_share_over = dispatcher.timing.now_ns() > share.until_ns


cdef bint _read_write(NativeDispatcher dispatcher, Share ahead, Request* request) except -1:
    """Read the next command, if it is a complete write that has a compiled handler."""
    if not read(&ahead, request, dispatcher._arguments, MAX_BATCH_ARGUMENTS):
        return False
    if not dispatcher.identify(request):
        return False
    cdef Command command = <Command>request.command
    if not _is_compiled_write(command) or not command.min_args <= request.argc <= command.max_args:
        return False
    request.slot = slot_of(request.argv[command.first_key])
    return True


cdef bint _apply(NativeDispatcher dispatcher, const Request* request) except -1:
    """Run and propagate a write, without a reply or statistics. Returns False if its handler declines."""
    cdef NativeCall call = dispatcher.call
    cdef Command command = <Command>request.command
    cdef int64_t changes = call.changes
    cdef bint is_done = False
    call.can_wait = call.may_attach = False
    try:
        is_done = call_handler(call, request, &dispatcher.has_called_python)
    except Exception as error:  # a compiled handler declines bad input, so the write may be half done
        dispatcher._runner.stop(command.entry, error)
    call.discard_reply(0)
    if is_done and call.changes != changes and call.is_propagating:
        dispatcher.writes.record(call, request, call.session, True)
    dispatcher.writes.finish(call.session, command)
    return is_done
