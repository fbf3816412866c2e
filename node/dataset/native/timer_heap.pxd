from libc.stdint cimport int64_t, uint32_t


cdef packed struct Timer:
    # A part of the struct that expires. If it moves while it is in a heap, call `follow`.
    int64_t at_ms
    uint32_t position


cdef struct HeapItem:
    int64_t at_ms  # a copy, so that a comparison does not follow the pointer
    Timer* timer


cdef struct TimerHeap:
    # All zeros is an empty heap. Its owner calls `release`.
    HeapItem* first_page
    HeapItem** later_pages
    uint32_t size, capacity


ctypedef bint (*Precedes)(const Timer* first, const Timer* second) noexcept  # orders equal times

cdef Timer* timer_at(const TimerHeap* heap, size_t position) noexcept
cdef int reserve(TimerHeap* heap) except -1
cdef void push(TimerHeap* heap, Timer* timer, Precedes precedes) noexcept
cdef void update(TimerHeap* heap, Timer* timer, Precedes precedes) noexcept
cdef void remove(TimerHeap* heap, Timer* timer, Precedes precedes) noexcept
cdef void follow(TimerHeap* heap, Timer* timer) noexcept
cdef void prefetch(const TimerHeap* heap, const Timer* timer) noexcept
cdef void release(TimerHeap* heap) noexcept
cdef int check(const TimerHeap* heap, Precedes precedes) except -1
