# The C version of `algorithms/sorted_lists.py`. It compares integers and strings without a call.


cdef inline Py_ssize_t bisect_left(list keys, key) except -1:
    cdef Py_ssize_t middle, low = 0, high = len(keys)
    while low < high:
        middle = (low + high) >> 1
        if keys[middle] < key:
            low = middle + 1
        else:
            high = middle
    return low


cdef inline Py_ssize_t bisect_right(list keys, key) except -1:
    cdef Py_ssize_t position = bisect_left(keys, key)
    while position < len(keys) and keys[position] == key:
        position += 1
    return position
