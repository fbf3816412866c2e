"""The hash slot of a key, as `cluster/slots.py` defines it."""

from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memchr

from binascii import crc_hqx

# CRC[n][byte] is the checksum of `byte` and n zeros. Four tables allow four bytes per step.
cdef uint16_t[4][256] CRC
CRC = [[crc_hqx(bytes([byte]) + bytes(zeros), 0) for byte in range(256)] for zeros in range(4)]


cdef int slot_of(Slice key) noexcept:
    cdef const char* opening = <const char*>memchr(key.data, c'{', key.size)
    cdef const char* closing
    if opening is not NULL:
        closing = <const char*>memchr(opening, c'}', key.data + key.size - opening)
        if closing is not NULL and closing > opening + 1:
            key = Slice(opening + 1, closing - opening - 1)
    return _crc16(<const uint8_t*>key.data, key.size) & 16383


cdef inline uint16_t _crc16(const uint8_t* data, Py_ssize_t size) noexcept:
    cdef uint16_t crc = 0
    cdef Py_ssize_t index
    while size >= 4:
        crc = CRC[3][(crc >> 8) ^ data[0]] ^ CRC[2][(crc & 255) ^ data[1]] ^ CRC[1][data[2]] ^ CRC[0][data[3]]
        data += 4
        size -= 4
    for index in range(size):
        crc = (crc << 8) ^ CRC[0][(crc >> 8) ^ data[index]]
    return crc
