"""The compiled counterpart of `plain/splitting.py`. The parts for one shard are one request.

Each part is still a command on one slot, so a primary of any version checks, counts and propagates it as
usual.
"""

cimport cython
from libc.stdint cimport int64_t

from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport Slice, append, contents, parse_integer, release, reserve, to_bytes
from shoal.node.resp.native.parser cimport parse_header
from shoal.node.resp.native.writer cimport write_array, write_bulk
from shoal.node.server.native.commands cimport Command
from shoal.node.server.native.requests cimport trim


@cython.final
cdef class Splitter:
    def __cinit__(self, list owners not None):
        self._owners = owners

    def __dealloc__(self):
        release(&self._keys)
        release(&self._commands)

    cdef bint send(self, pipelines.ClientPipeline client, const Request* request) except -1:
        """Send all parts, or none if the arguments are wrong or an upstream is missing."""
        cdef Command command = <Command>request.command
        cdef int index, span = request.argc - command.first_key - command.after_keys
        if span % command.key_step:
            return False
        cdef Merge merge = Merge(span // command.key_step)
        cdef Key* keys = self._group(request, merge.key_count)
        cdef dict first_parts = {}
        for index in reversed(range(merge.key_count)):
            if keys[index].count:
                if (upstream := client.fast_path_upstreams.get(self._owners[keys[index].slot])) is None:
                    return False
                keys[index].next_part = first_parts.get(upstream, 0)
                first_parts[upstream] = index
        cdef int* order = <int*>merge.order.data
        cdef pipelines.Request sent
        for upstream, index in first_parts.items():
            sent = pipelines.Request.__new__(pipelines.Request)
            sent.slot = keys[index].slot
            sent.may_write = command.is_write
            self._commands.size = 0
            while index or not sent.count:
                self._write_part(request, keys, index, order)
                order += keys[index].count
                index = keys[index].next_part
                sent.count += 1
            sent.data = to_bytes(contents(&self._commands))
            sent.finish = merge
            sent.key_position = command.first_key
            merge.missing += sent.count
            pipelines.ClientPipeline.add(client, sent)
            pipelines.UpstreamPipeline.send(<pipelines.UpstreamPipeline?>upstream, sent)
        trim(&self._keys)
        trim(&self._commands)
        return True

    cdef Key* _group(self, const Request* request, int count) except NULL:
        """Chain the keys of each slot."""
        cdef Command command = <Command>request.command
        cdef Key* keys = <Key*>reserve(&self._keys, count * sizeof(Key))
        cdef int index, first, slot
        for index in range(count):
            slot = slot_of(request.argv[command.first_key + index * command.key_step])
            first = self._first_keys[slot]
            keys[index] = Key(slot, 0, 0, 0, 0)
            if first < index and keys[first].slot == slot:
                keys[keys[first].last].next = index
            else:
                first = self._first_keys[slot] = index
            keys[first].count += 1
            keys[first].last = index
        return keys

    cdef int _write_part(self, const Request* request, const Key* keys, int index, int* order) except -1:
        cdef Command command = <Command>request.command
        cdef int number, position, step = command.key_step, count = keys[index].count
        write_array(&self._commands, command.first_key + count * step + command.after_keys)
        for position in range(command.first_key):
            write_bulk(&self._commands, request.argv[position])
        for number in range(count):
            for position in range(step):
                write_bulk(&self._commands, request.argv[command.first_key + index * step + position])
            order[number] = index
            index = keys[index].next
        for position in range(request.argc - command.after_keys, request.argc):
            write_bulk(&self._commands, request.argv[position])


@cython.final
cdef class Merge:
    """The `Request.finish` of all parts. It orders elements, adds integers, and takes one of several OKs."""

    cdef Py_ssize_t key_count, missing
    cdef Buffer order  # the index of each key, in the order in which they were sent
    cdef Buffer _elements, _result
    cdef list _replies

    def __cinit__(self, Py_ssize_t key_count):
        self.key_count = key_count
        self._replies = []
        reserve(&self.order, key_count * sizeof(int))

    def __dealloc__(self):
        release(&self.order)
        release(&self._elements)
        release(&self._result)

    def __call__(self, pipelines.Request request not None):
        self._replies.append(request.reply)
        self.missing -= request.count
        if self.missing:
            return None
        cdef bytes replies = b"".join(self._replies)
        merged = self._in_order_of_keys(replies) if replies[0] == c'*' else _total_or_first(replies)
        if merged is not None:
            return merged
        from shoal.node.server.plain import merges  # only a proxy loads it
        return merges.unless_failed(merges.first, is_write=request.may_write)(pipelines.split_values(replies))

    cdef bytes _in_order_of_keys(self, bytes replies):
        """None if a reply is no array with an element for each of its keys."""
        cdef Slice* elements = <Slice*>reserve(&self._elements, self.key_count * sizeof(Slice))
        cdef pipelines.Framer framer = pipelines.Framer.__new__(pipelines.Framer)
        cdef const char* data = replies
        cdef Py_ssize_t index, end, at = 0, left = 0
        for index in range(self.key_count):
            if not left:
                start = parse_header(data + at, data + len(replies), c'*', &left)
                if start is NULL:
                    return None
                at = start - data
            framer.missing = 1
            if (end := framer.find_end(replies, at)) < 0:
                return None
            elements[(<int*>self.order.data)[index]] = Slice(data + at, end - at)
            at = end
            left -= 1
        write_array(&self._result, self.key_count)
        reserve(&self._result, len(replies))
        for index in range(self.key_count):
            append(&self._result, elements[index])
        return to_bytes(contents(&self._result))


cdef bytes _total_or_first(bytes replies):
    """None if a reply is neither an integer nor a status."""
    cdef const char* data = replies
    cdef Py_ssize_t end, start = 0
    cdef int64_t number = 0, total = 0
    for end in range(len(replies)):
        if data[end] == c'\r':
            if data[start] == c':' and parse_integer(Slice(data + start + 1, end - start - 1), &number):
                total += number
            elif data[start] != c'+':
                return None
            start = end + 2
    return b":%d\r\n" % total if data[0] == c':' else replies[: replies.index(b"\n") + 1]
