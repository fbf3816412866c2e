# The C types of `array/elements.py`.

cpdef parse_index(text, highest=*)
cpdef read_array(call, key)
cpdef index_reply(number)
cdef _writable(call, key)
cdef _put_from(value, index, texts)
cdef _delete(call, key, list starts, list ends, event)
cdef list _before(value, end, count)
