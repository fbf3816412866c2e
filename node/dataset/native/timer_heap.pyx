"""A binary heap of timers, with the earliest at position 0.

Each timer knows its position, so it can be changed or removed without leaving a stale item behind. A large
heap is stored in pages, so that growing never copies it.
"""

from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc
from libc.stdint cimport UINT32_MAX

from shoal.node.dataset.native.hash_index cimport prefetch_memory

from shoal.node.dataset.structures.invariants import ensure

cdef enum:
    PAGE_ITEMS = 4096


cdef Timer* timer_at(const TimerHeap* heap, size_t position) noexcept:
    return _item(heap, position).timer


cdef int reserve(TimerHeap* heap) except -1:
    """Make room for one `push`."""
    if heap.size < heap.capacity:
        return 0
    if not (_resize_first_page(heap) if heap.capacity < PAGE_ITEMS else _add_page(heap)):
        raise MemoryError
    return 0


cdef void push(TimerHeap* heap, Timer* timer, Precedes precedes) noexcept:
    """Add a timer after `reserve`."""
    heap.size += 1
    _settle(heap, heap.size - 1, HeapItem(timer.at_ms, timer), precedes)


cdef void update(TimerHeap* heap, Timer* timer, Precedes precedes) noexcept:
    """Restore the order after a timer's time has changed."""
    _settle(heap, timer.position, HeapItem(timer.at_ms, timer), precedes)


cdef void remove(TimerHeap* heap, Timer* timer, Precedes precedes) noexcept:
    heap.size -= 1
    if timer.position < heap.size:
        _settle(heap, timer.position, _item(heap, heap.size)[0], precedes)
    if not heap.size:
        release(heap)
    elif heap.capacity - heap.size > PAGE_ITEMS * 3 // 2:
        _remove_page(heap)
    elif heap.capacity <= PAGE_ITEMS and heap.size < heap.capacity // 3:
        _resize_first_page(heap)  # without memory, it just stays larger


cdef void follow(TimerHeap* heap, Timer* timer) noexcept:
    """Let a copy of a timer take its place."""
    _item(heap, timer.position).timer = timer


cdef void prefetch(const TimerHeap* heap, const Timer* timer) noexcept:
    """Start loading what `remove` reads first."""
    prefetch_memory(_item(heap, timer.position))
    prefetch_memory(_item(heap, heap.size - 1))


cdef void release(TimerHeap* heap) noexcept:
    """Empty the heap without reading its timers."""
    while heap.capacity > PAGE_ITEMS:
        _remove_page(heap)
    PyMem_Free(heap.first_page)
    PyMem_Free(heap.later_pages)
    heap[0] = TimerHeap(NULL, NULL, 0, 0)


cdef int check(const TimerHeap* heap, Precedes precedes) except -1:
    """Raise InvariantError if an invariant is broken."""
    cdef bint is_linked = True, is_ordered = True
    cdef size_t position
    cdef HeapItem* item
    for position in range(heap.size):
        item = _item(heap, position)
        is_linked &= item.timer.position == position and item.timer.at_ms == item.at_ms
        is_ordered &= position == 0 or not _is_before(item, _item(heap, (position - 1) // 2), precedes)
    ensure(is_linked, "each timer agrees with its item in the heap")
    ensure(is_ordered, "no timer is earlier than its parent")
    return 0


cdef void _settle(TimerHeap* heap, size_t gap, HeapItem item, Precedes precedes) noexcept:
    """Move a gap up or down until the item belongs there."""
    cdef size_t child
    while gap and _is_before(&item, _item(heap, (gap - 1) // 2), precedes):
        _store(heap, gap, _item(heap, (gap - 1) // 2))
        gap = (gap - 1) // 2
    while 2 * gap + 1 < heap.size:
        child = 2 * gap + 1
        if child + 1 < heap.size and _is_before(_item(heap, child + 1), _item(heap, child), precedes):
            child += 1
        if not _is_before(_item(heap, child), &item, precedes):
            break
        _store(heap, gap, _item(heap, child))
        gap = child
    _store(heap, gap, &item)


cdef inline bint _is_before(const HeapItem* first, const HeapItem* second, Precedes precedes) noexcept:
    return precedes(first.timer, second.timer) if first.at_ms == second.at_ms else first.at_ms < second.at_ms


cdef inline void _store(TimerHeap* heap, size_t position, HeapItem* item) noexcept:
    _item(heap, position)[0] = item[0]
    item.timer.position = position


cdef inline HeapItem* _item(const TimerHeap* heap, size_t position) noexcept:
    if position < PAGE_ITEMS:
        return heap.first_page + position
    return heap.later_pages[position // PAGE_ITEMS - 1] + position % PAGE_ITEMS


cdef bint _resize_first_page(TimerHeap* heap) noexcept:
    cdef size_t capacity = min(heap.size * 3 // 2 + 1, PAGE_ITEMS)
    cdef HeapItem* page = <HeapItem*>PyMem_Realloc(heap.first_page, capacity * sizeof(HeapItem))
    if page is NULL:
        return False
    heap.first_page = page
    heap.capacity = capacity
    return True


cdef bint _add_page(TimerHeap* heap) noexcept:
    if heap.capacity > UINT32_MAX - PAGE_ITEMS:
        return False
    cdef size_t count = heap.capacity // PAGE_ITEMS
    cdef HeapItem** pages = <HeapItem**>PyMem_Realloc(heap.later_pages, count * sizeof(HeapItem*))
    if pages is NULL:
        return False
    heap.later_pages = pages
    pages[count - 1] = <HeapItem*>PyMem_Malloc(PAGE_ITEMS * sizeof(HeapItem))
    if pages[count - 1] is NULL:
        return False
    heap.capacity += PAGE_ITEMS
    return True


cdef void _remove_page(TimerHeap* heap) noexcept:
    heap.capacity -= PAGE_ITEMS
    PyMem_Free(heap.later_pages[heap.capacity // PAGE_ITEMS - 1])
