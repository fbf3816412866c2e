# The C types of `algorithms/geo_loops.py`.

cimport cython
from libc cimport math
from libc.stdint cimport int64_t, uint64_t

cdef int _STEP_MAX
cdef double _LATITUDE_LIMIT, _LONGITUDE_LIMIT, _EARTH_RADIUS, _MERCATOR_MAX, _RADIANS
cdef uint64_t _EVERY_1, _EVERY_2, _EVERY_4, _EVERY_8, _EVERY_16, _EVERY_32
cdef bytes _ALPHABET
cdef tuple _NEIGHBORS


@cython.locals(row=int64_t)
cpdef uint64_t cell_at(double longitude, double latitude, int step, double latitude_limit) except? 0

cpdef double longitude_of(uint64_t bits) noexcept
cpdef double latitude_of(uint64_t bits) noexcept


@cython.locals(bits=uint64_t, text=bytearray, at=int)
cpdef bytes standard_text(double longitude, double latitude)

cdef int64_t _index_of(double degrees, double limit, int step) except? -1
cdef double _edge(double index, double limit, int step) noexcept


@cython.locals(middle=double)
cdef double _center(int64_t index, double limit) noexcept

cdef uint64_t _spread(uint64_t bits) noexcept
cdef uint64_t _every_second_bit(uint64_t bits) noexcept
cdef int64_t _moved(int64_t index, int by, int step) noexcept


@cython.locals(half_longitude=double, half_latitude=double, first=double, second=double, chord=double)
cpdef double distance(
    double longitude, double latitude, double other_longitude, double other_latitude
) noexcept

cdef double _distance_north(double one, double other) noexcept


@cython.locals(step=int)
cdef int _step_for(double meters, double latitude) noexcept


@cython.final
cdef class Shape:
    cdef double _longitude, _latitude, _across, _up, _west, _east, _south, _north
    cdef bint _is_box

    @cython.locals(north=double, meters=double)
    cpdef double distance_inside(self, double longitude, double latitude) noexcept

    @cython.locals(found=list, score=double, bits=uint64_t, meters=double)
    cpdef list matches(self, list pairs)

    @cython.locals(
        across=double, up=double, step=int, column=int64_t, row=int64_t, east=int, north=int, ranges=list
    )
    cpdef list score_ranges(self)

    @cython.locals(column=int64_t, row=int64_t)
    cdef bint _is_covered(self, int step) except -1

    cdef bint _reaches(self, int64_t column, int64_t row, int step, int east, int north) noexcept


@cython.locals(bits=uint64_t, shift=int)
cdef tuple _scores_of(int64_t column, int64_t row, int step)
