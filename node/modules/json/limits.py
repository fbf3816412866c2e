"""The limits of documents and paths."""

MAX_DEPTH = 128
"""How deeply clients may nest arrays and objects."""
MAX_STORED_DEPTH = 200
"""The same for files and a primary's writes. Redis Stack limits each value that is set, not the document."""
MAX_BYTES = 512 * 1024 * 1024
"""The text of a document or reply."""

MAX_PATH_BYTES = 64 * 1024
MAX_FILTER_DEPTH = 32

FREE_WORK, WORK_PER_BYTE, STEPS_PER_VALUE, WORK_PER_PATH = 20_000_000, 4, 24, 500
"""For the paths of one command. See `path_budget.py`.

A unit is about a tenth of a microsecond: one value in a loop that runs in C.
"""
PYTHON_STEP, REPEATED_WRITE, READ_BYTES_PER_UNIT = 10, 50, 64
PRINTING, COPYING = 2, 4
"""How many times as long as reading a text it takes to put it in a reply, and in a document."""
FREE_MEMORY, MEMORY_PER_BYTE = 256 << 20, 6
BYTES_PER_VALUE, BYTES_PER_MATCH = 40, 120
"""What a read and a write hold for a match, besides its text and its route."""

TOO_DEEP = "ERR recursion limit exceeded"
TOO_LARGE = "ERR the document would be larger than 512 MB"
TOO_LARGE_REPLY = "ERR the reply would be larger than 512 MB"
TOO_MUCH_WORK = "ERR the path matches too many values, or visits them too often"
TOO_MANY_COPIES = "ERR the value would be copied to too many places"
TOO_MUCH_LAYOUT = "ERR INDENT, NEWLINE and SPACE would add too much to the reply"


def memory_for(size: int) -> int:
    """The bytes that a command may hold, for documents of this size."""
    return FREE_MEMORY + MEMORY_PER_BYTE * size
