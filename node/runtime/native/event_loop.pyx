"""Runs turns without the Python reactor, as long as their commands use nothing but keys.

How it arises: without pipelining, a turn often holds a single GET. `Server.begin_turn` and
`Reactor.finish_turn` then cost far more than the command.
The rule: a *full turn* calls both. A *quick turn* only keeps the clocks current, reads, runs, propagates and
replies. A turn is full after Python has dispatched a command, while work is left, after much input that has
piled up memory, and after each return from trio. A quick turn that has left effects only ends as a full one.
Why it is safe: the loop asks when the next job is due before it sleeps, and every millisecond while it is
busy. That job then gets a full turn. The only effect of a quick turn is the write to the AOF, which
precedes the replies. If that fails or needs an fsync, the turn ends as a full one.

Between turns, the loop serves the cluster bus and runs the periodic work. A routine batch of packets needs no
turn at all. After any other work, the loop goes on as it does after a return from trio.
"""

cimport cython
from cpython.list cimport PyList_SetSlice
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport int64_t
from posix.time cimport CLOCK_MONOTONIC, CLOCK_REALTIME, clock_gettime, timespec
from posix.types cimport clockid_t
from posix.uio cimport iovec, writev

from shoal.node.resp.native.buffer cimport Slice, slice_of, to_bytes
from shoal.node.runtime.native.acceptor cimport Acceptor
from shoal.node.runtime.native.poller cimport LINGER_NS, Poller, is_readable
from shoal.node.runtime.native.quick_stream cimport CLOSED, QuickStream
from shoal.node.runtime.native.quick_writes cimport QuickWrites
from shoal.node.runtime.native.system cimport EPOLLOUT, recv, send
from shoal.node.server.native.attributes cimport HEAD_BYTES, Attribute, attribute, load, prefetch_value, store
from shoal.node.server.native.client_input cimport NativeInput, missing_after
from shoal.node.server.native.dispatch cimport MAX_BATCH_COMMANDS

from time import perf_counter_ns

from shoal.node.runtime.network import connection as connection_module
from shoal.node.runtime.process import clock
from shoal.node.server.jobs.active_expiry import EXPIRE_EVERY_MS
from shoal.node.server.state.session import Session

cdef object Connection = connection_module.Connection
cdef int64_t EXPIRE_EVERY_NS = EXPIRE_EVERY_MS * 1_000_000
cdef Py_ssize_t READ_SIZE = connection_module.READ_SIZE
cdef Py_ssize_t MAX_SEND_BYTES = connection_module.MAX_SEND_BYTES

cdef Attribute TOTAL_OUTPUT_BYTES = attribute(Session, "total_output_bytes")
cdef Attribute SESSION = attribute(Connection, "session")
cdef Attribute FD = attribute(Connection, "fd")
cdef Attribute UNSENT = attribute(Connection, "unsent")
cdef Attribute ID = attribute(Session, "id")
cdef Attribute OUT = attribute(Session, "out")
cdef Attribute OUT_BYTES = attribute(Session, "out_bytes")
cdef Attribute IS_REPLICA_LINK = attribute(Session, "_is_replica_link")
cdef Py_ssize_t SESSION_BYTES = Session.__basicsize__

cdef enum:
    MAX_UNCHECKED_BYTES = 128 * 1024
    MAX_STAY_MS = 2000
    UNKNOWN = -1
    # A client's output is joined before it is sent, unless it has few pieces and they are long on average.
    MAX_PIECES = 64
    MIN_PIECE_BYTES = 2048


@cython.final
cdef class EventLoop:
    """The compiled counterpart of `Reactor.turn` and the loop around it."""

    cdef object _reactor, _server, _expiry, _periodic
    cdef NativeInput _input
    cdef QuickWrites _quick_writes
    cdef QuickStream _quick_stream
    cdef dict _connections, _by_session, _callbacks
    cdef list _outgoing, _closing
    cdef set _busy
    cdef Poller _poller
    cdef Acceptor _acceptor

    # Reads wait here for `_run_reads`, so that their keys can be prefetched together.
    cdef bytearray _read_buffer
    cdef Slice[MAX_BATCH_COMMANDS] _reads
    cdef list _readers
    cdef int _read_count
    cdef Py_ssize_t _read_bytes

    cdef bint _needs_full_turn, _wants_turn
    cdef int64_t _wall_ahead_ms, _steady_ahead_ns
    cdef object _stopped_ms
    cdef int64_t _turn_ms, _unchecked_bytes
    cdef int64_t _yield_at_ns  # when a task is due; UNKNOWN after each full turn
    cdef int64_t _job_at_ns, _asked_at_ns  # the latter is UNKNOWN after Python has run
    cdef bint _has_turned  # since `_asked_at_ns`
    # Not yet in the server's statistics
    cdef int64_t _quick_turns, _writes, _output_bytes, _replication_bytes, _total_ns, _longest_ns

    def __cinit__(self, reactor, NativeInput native_input not None):
        self._reactor = reactor
        self._server = reactor.server
        self._input = native_input
        self._connections = reactor.connections
        self._by_session = reactor.by_session
        self._outgoing = reactor.server.outgoing
        self._poller = Poller(reactor.epoll)
        self._read_buffer = bytearray(2 * READ_SIZE)
        self._readers = [None] * MAX_BATCH_COMMANDS
        self._callbacks = reactor.callbacks
        self._periodic = reactor.periodic
        self._expiry = reactor.server.jobs.only(reactor.server.active_expiry.run)
        self._quick_writes = QuickWrites(reactor.server, reactor.node)
        self._quick_stream = QuickStream(reactor.server, reactor.node, native_input.dispatcher)
        self._acceptor = Acceptor(reactor)
        self._closing = reactor.server.closing
        native_input.on_publish = self.publish
        if reactor.server.context.clock_ns is perf_counter_ns:  # the same clock, without a Python call
            native_input.dispatcher.timing.compiled_clock = _steady_ns

    def serve(self, double seconds, bint lingers, others):
        """Run turns until the `OtherTasks` are due. Return whether to linger next time.

        While clients are busy, the tasks, jobs and periodic work are checked only every `seconds`.
        """
        cdef int64_t began_ns, job_ns, wait_ns, now_ns = _steady_ns(), interval_ns = <int64_t>(seconds * 1e9)
        cdef int64_t check_at_ns = now_ns + interval_ns
        cdef int count, bus_fd = self._reactor.bus_fd
        self._wants_turn = self._server.wants_turn
        self._needs_full_turn = True
        self._yield_at_ns = UNKNOWN
        self._asked_at_ns = UNKNOWN
        # Only another task changes these.
        self._wall_ahead_ms, self._stopped_ms, self._steady_ahead_ns = clock.settings()
        is_real_time = self._wall_ahead_ms == 0 and self._stopped_ms is None
        self._input.scripts.wall_clock = &_wall_ns if is_real_time else NULL
        while True:
            if lingers and not self._wants_turn:
                count = self._poller.linger(now_ns)
            else:
                count = self._poller.collect()
            began_ns = _steady_ns()
            if self._take_event(bus_fd, count):
                count -= 1
                self._serve_bus(others)
                began_ns = self._count_time(began_ns)
            if not count and not self._wants_turn and (job_ns := self._until_job_ns(began_ns)):
                wait_ns = min(self._free_ns(others, began_ns), job_ns, self._until_periodic_ns(began_ns))
                if wait_ns and self._poller.sleep(others.wakeup_fd, wait_ns):
                    now_ns = _steady_ns()
                    lingers = now_ns - began_ns < LINGER_NS
                    check_at_ns = now_ns + interval_ns
                    continue
                lingers = False
                if not self._may_stay(others, _steady_ns()):
                    break
                continue  # a job needs no pass through trio
            self._turn(count)
            now_ns = self._count_time(began_ns)
            if now_ns >= check_at_ns:
                if not self._may_stay(others, now_ns):
                    break
                self._until_job_ns(now_ns)
                check_at_ns = now_ns + interval_ns
        self._poller.stop_timer()
        self._input.scripts.wall_clock = NULL  # Python may run turns too, with another clock
        self._prepare_for_python()
        return lingers

    cdef int64_t _count_time(self, int64_t began_ns) noexcept:
        """Count the time since then as that of a turn, because clients have waited. Return the time."""
        cdef int64_t now_ns = _steady_ns()
        self._total_ns += now_ns - began_ns
        self._longest_ns = max(self._longest_ns, now_ns - began_ns)
        return now_ns

    cdef bint _take_event(self, int fd, int count) noexcept:
        """Remove a descriptor from the poller's events. Return whether it was there."""
        cdef int index, later
        for index in range(count):
            if self._poller.events[index].fd == fd:
                for later in range(index + 1, count):
                    self._poller.events[later - 1] = self._poller.events[later]
                return True
        return False

    cdef int _serve_bus(self, others) except -1:
        self._input.publish()
        if not self._reactor.serve_bus():
            self._forget_answers()
        elif others.runnable:
            self._yield_at_ns = UNKNOWN

    cdef bint _may_stay(self, others, int64_t now_ns) except -1:
        """Return whether no task needs to run. If so, run the periodic work that is due first."""
        if not self._free_ns(others, now_ns) or is_readable(others.wakeup_fd):
            return False
        if self._until_periodic_ns(now_ns):
            return True
        self._input.publish()
        self._periodic.run_due()
        self._forget_answers()
        return self._free_ns(others, self._count_time(now_ns)) > 0  # it may have stopped the node

    cdef void _forget_answers(self) noexcept:
        """Python has run between two turns, and may have changed anything."""
        self._needs_full_turn = True
        self._yield_at_ns = self._asked_at_ns = UNKNOWN

    cdef int64_t _until_periodic_ns(self, int64_t now_ns) except -1:
        cdef double left_ns = <double>self._periodic.next_at * 1e9 - now_ns
        return <int64_t>min(max(left_ns, 0.0), MAX_STAY_MS * 1e6)

    cdef int64_t _free_ns(self, others, int64_t now_ns) except -1:
        """How long the loop may go on, unless `others.wakeup_fd` becomes readable."""
        if self._yield_at_ns == UNKNOWN:
            free_ms = 0 if self._reactor.has_stopped else min(others.idle_seconds() * 1000, MAX_STAY_MS)
            self._yield_at_ns = now_ns + <int64_t>(free_ms * 1e6)
        return max(self._yield_at_ns - now_ns, 0)

    cdef int64_t _until_job_ns(self, int64_t now_ns) except -1:
        """How long no job needs a turn. If one does now, the next turn is a full one, and starts at once.

        A compiled handler can only add an expiry, so an answer holds for the pause between two expire cycles.
        After that, only this one job is asked. Without a turn, the answer holds until the job is due.
        """
        cdef bint must_ask = self._asked_at_ns == UNKNOWN or now_ns >= self._job_at_ns
        if not must_ask and self._has_turned and now_ns >= self._asked_at_ns + EXPIRE_EVERY_NS // 2:
            must_ask = self._reactor.ms_until_job(self._expiry) < (self._job_at_ns - now_ns) // 1_000_000
            self._asked_at_ns = now_ns
        if must_ask:
            self._job_at_ns = now_ns + <int64_t>min(self._reactor.ms_until_job(), MAX_STAY_MS) * 1_000_000
            self._asked_at_ns = now_ns
        cdef int64_t until_ns = self._job_at_ns
        if self._asked_at_ns == now_ns:
            self._has_turned = False
        elif self._has_turned:
            until_ns = min(until_ns, self._asked_at_ns + EXPIRE_EVERY_NS)
        if until_ns == now_ns:
            self._needs_full_turn = self._wants_turn = True
        return until_ns - now_ns

    cdef int _turn(self, int count) except -1:
        cdef int64_t now_ms = _read_ns(CLOCK_REALTIME) // 1_000_000 + self._wall_ahead_ms
        cdef bint is_full = self._needs_full_turn or self._has_piled_up()
        cdef bint ran_jobs = False
        cdef int index
        self._has_turned = True
        if is_full:
            self._prepare_for_python()
            ran_jobs = self._server.begin_turn(*clock.both_ms())
            self._busy = self._server.input.busy
            self._unchecked_bytes = 0
        else:
            self._quick_turns += 1
            if now_ms != self._turn_ms:
                wall_ms = now_ms if self._stopped_ms is None else self._stopped_ms
                self._input.set_clocks(wall_ms, (_steady_ns() + self._steady_ahead_ns) // 1_000_000)
        self._turn_ms = now_ms
        self._needs_full_turn = self._input.dispatcher.needs_full_turn = False
        for index in range(count):
            self._read(self._poller.events[index].fd, self._poller.events[index].events)
        self._run_reads()
        self._needs_full_turn |= self._input.dispatcher.needs_full_turn
        if self._input.dispatcher.has_called_python:
            self._asked_at_ns = UNKNOWN
        if self._input.dispatcher.has_called_python or self._input.dispatcher.may_have_left_work:
            self._input.dispatcher.has_called_python = self._input.dispatcher.may_have_left_work = False
            is_full = is_full or self._needs_full_turn or self._server.has_work_for_full_turn
        if not (is_full or self._needs_full_turn):
            self._finish_quick_turn()
            if self._closing and not self._needs_full_turn:
                self._needs_full_turn = not self._reactor.close_quitting()
            if not self._needs_full_turn:
                return 0
        self._input.publish()
        self._reactor.finish_turn()
        self._yield_at_ns = self._asked_at_ns = UNKNOWN
        cdef bint has_work = self._server.has_work_for_full_turn
        # A job that has just run may want to go on. One that a command has started can wait a millisecond.
        self._wants_turn = (ran_jobs or has_work) and self._server.wants_turn
        self._needs_full_turn |= has_work or self._wants_turn or len(self._busy) > 0
        self._needs_full_turn |= not self._reactor.allows_quick_turns

    cdef bint _has_piled_up(self) except -1:
        if self._unchecked_bytes <= MAX_UNCHECKED_BYTES:
            return False
        self._unchecked_bytes = 0
        return self._reactor.has_memory_to_release()

    cdef int _finish_quick_turn(self) except -1:
        if self._quick_writes.propagate():
            self._send_replies()
            self._needs_full_turn |= self._quick_writes.has_left_work()
        else:
            self._needs_full_turn = True

    cdef int _prepare_for_python(self) except -1:
        """Bring the server up to date, because Python code runs next."""
        self._needs_full_turn = True
        self._run_reads()
        self._input.publish()

    def publish(self):
        """Add the counters of the quick turns to the statistics, and stop reading the primary directly."""
        self._quick_stream.fd = CLOSED
        statistics = self._server.statistics
        if self._total_ns:
            statistics.turns += self._quick_turns
            statistics.time_turns(self._total_ns, self._longest_ns)
            self._quick_turns = self._total_ns = self._longest_ns = 0
        if self._writes:
            statistics.writes += self._writes
            statistics.output_bytes += self._output_bytes
            self._writes = self._output_bytes = 0
        if self._replication_bytes:
            statistics.replication_output_bytes += self._replication_bytes
            self._replication_bytes = 0

    # --- reading -----------------------------------------------------------------------------------

    cdef int _read(self, int fd, unsigned events) except -1:
        cdef char* buffer
        cdef Py_ssize_t size
        connection = self._connections.get(fd)
        if connection is None and self._acceptor.accept(fd):
            return 0
        if connection is None and fd in self._callbacks:
            return self._call_back(fd)
        if connection is None or events & EPOLLOUT:
            self._prepare_for_python()
            connection = self._reactor.handle_event(fd, events)
            if connection is None:
                return 0
        if self._busy and connection.session in self._busy:
            return 0
        if type(connection) is not Connection:
            return self._read_through(connection)
        buffer = <char*>self._read_buffer + self._read_bytes
        prefetch_value(connection, SESSION, SESSION_BYTES)  # it arrives during the system call
        prefetch_value(connection, UNSENT, HEAD_BYTES)
        size = recv(fd, buffer, READ_SIZE, 0)
        if size == READ_SIZE:
            self._receive(connection, self._read_on(connection, Slice(buffer, size)))
            self._read_awaited(connection)
        elif size >= 0:
            self._receive(connection, Slice(buffer, size))
        elif errno != EAGAIN and errno != EINTR and not self._reactor.close_if_at_rest(connection):
            self._prepare_for_python()
            self._reactor.handle_reset(connection)

    cdef Slice _read_on(self, connection, Slice data) except *:
        """Extend a full read by the rest of a long value, if that fits. Joining the parts would copy them."""
        cdef Py_ssize_t missing = missing_after(load(connection, SESSION), data)
        if 0 < missing <= len(self._read_buffer) - self._read_bytes - data.size:
            data.size += max(recv(load(connection, FD), <char*>data.data + data.size, missing, 0), 0)
        return data

    cdef int _read_awaited(self, connection) except -1:
        """Read on if a full read has ended in a long value. Growing it turn by turn would copy it often."""
        self._run_reads()
        cdef Py_ssize_t size = connection.session.parser.awaited
        if not size or self._connections.get(load(connection, FD)) is not connection:
            return 0
        if len(self._read_buffer) < 2 * READ_SIZE + size:  # the next such value then fits at once
            self._read_buffer = bytearray(2 * READ_SIZE + size)
        if (size := recv(load(connection, FD), <char*>self._read_buffer, size, 0)) > 0:
            self._add_read(load(connection, SESSION), Slice(<char*>self._read_buffer, size))

    cdef int _call_back(self, int fd) except -1:
        self._run_reads()
        if self._quick_stream.reads(fd) and not self._needs_full_turn:
            if not self._quick_stream.read():
                self._prepare_for_python()
            return 0
        self._input.publish()
        outcome = (on_ready := self._callbacks.get(fd)) and on_ready()
        if not outcome:
            self._needs_full_turn = True
        elif outcome is not True:
            self._quick_stream.open(fd, outcome)
        self._input.dispatcher.may_have_left_work = True

    cdef int _read_through(self, connection) except -1:
        """Read from a connection that decodes its input, as TLS does."""
        try:
            data = connection.receive(READ_SIZE)
        except BlockingIOError:
            return 0
        except OSError:
            self._prepare_for_python()
            self._reactor.handle_reset(connection)
        else:
            self._receive(connection, slice_of(<bytes?>data))
            self._run_reads()  # while `data` is alive

    cdef int _receive(self, connection, Slice data) except -1:
        if 0 < data.size < READ_SIZE or (data.size and not _is_in_long_argument(connection)):
            return self._add_read(load(connection, SESSION), data)
        if not data.size and self._reactor.close_if_at_rest(connection):
            return 0
        self._prepare_for_python()
        if data.size:
            self._reactor.handle_full_read(connection, to_bytes(data))
        else:
            self._reactor.handle_eof(connection)

    cdef int _add_read(self, session, Slice data) except -1:
        self._input.prefetch_client(session)
        self._readers[self._read_count] = session
        self._reads[self._read_count] = data
        self._read_count += 1
        self._read_bytes += data.size
        if self._read_count == MAX_BATCH_COMMANDS or self._read_bytes > READ_SIZE:
            self._run_reads()

    cdef int _run_reads(self) except -1:
        cdef int index, count = self._read_count
        self._unchecked_bytes += self._read_bytes
        self._read_count = self._read_bytes = 0
        if count > 1:
            self._input.prefetch(self._reads, count)
        for index in range(count):
            session = self._readers[index]
            self._readers[index] = None
            self._input.feed(session, self._reads[index])

    # --- replying ----------------------------------------------------------------------------------

    def send_replies(self):
        """Send the output of every client in `Server.outgoing`."""
        self._send_replies()
        self.publish()

    cdef int _send_replies(self) except -1:
        outgoing = self._outgoing[:]
        PyList_SetSlice(self._outgoing, 0, len(outgoing), ())
        for session in outgoing:
            if not self._send_at_once(session) and not self._reactor.send(session):
                self._needs_full_turn = True

    cdef bint _send_at_once(self, session) except -1:
        """Try to send all of a client's output in one call. What is left stays in the session."""
        connection = self._by_session.get(load(session, ID))
        if type(connection) is not Connection or load(connection, UNSENT):
            return False
        cdef Py_ssize_t out_bytes = load(session, OUT_BYTES)
        if out_bytes > MAX_SEND_BYTES:
            return False
        cdef list out = load(session, OUT)
        if len(out) > MAX_PIECES or (len(out) > 1 and out_bytes < MIN_PIECE_BYTES * len(out)):
            out[:] = [b"".join(out)]
        cdef Py_ssize_t sent = _send_pieces(load(connection, FD), out)
        if sent < 0:
            return False
        self._writes += 1
        self._output_bytes += sent
        store(session, TOTAL_OUTPUT_BYTES, <int64_t>load(session, TOTAL_OUTPUT_BYTES) + sent)
        if load(session, IS_REPLICA_LINK):
            self._replication_bytes += sent
        store(session, OUT_BYTES, out_bytes - sent)
        cdef Py_ssize_t whole = 0
        while whole < len(out) and sent >= len(<bytes>out[whole]):
            sent -= len(<bytes>out[whole])
            whole += 1
        PyList_SetSlice(out, 0, whole, ())
        if out:
            out[0] = out[0][sent:]
        return not out


cdef bint _is_in_long_argument(connection) except -1:
    """Whether Python is collecting one, so that it should read as much as it can."""
    parser = connection.session.parser
    return parser.lacking and not parser.awaited


cdef Py_ssize_t _send_pieces(int fd, list out) except -2:
    cdef iovec[MAX_PIECES] pieces
    cdef Py_ssize_t index
    for index in range(len(out)):
        if type(out[index]) is not bytes:
            out[index] = bytes(out[index])
        pieces[index].iov_base = <char*><bytes>out[index]
        pieces[index].iov_len = len(<bytes>out[index])
    if len(out) == 1:
        return send(fd, pieces[0].iov_base, pieces[0].iov_len, 0)
    return writev(fd, pieces, len(out))


cdef int64_t _steady_ns() noexcept:
    return _read_ns(CLOCK_MONOTONIC)


cdef int64_t _wall_ns() noexcept:
    return _read_ns(CLOCK_REALTIME)


cdef inline int64_t _read_ns(clockid_t clock_id) noexcept:
    cdef timespec now
    clock_gettime(clock_id, &now)
    return <int64_t>now.tv_sec * 1_000_000_000 + now.tv_nsec
