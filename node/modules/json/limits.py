"""The limits of documents and paths."""

MAX_DEPTH = 128
"""How deeply clients may nest arrays and objects."""
MAX_STORED_DEPTH = 200
"""The same for files and a primary's writes. Redis Stack limits each value that is set, not the document."""
MAX_BYTES = 512 * 1024 * 1024
"""The text of a document or reply."""

MAX_PATH_BYTES = 64 * 1024
MAX_FILTER_DEPTH = 32

# The work of one command's paths; see `path_budget.py`.
# A unit is about a tenth of a microsecond: one value in a loop that runs in C.
FREE_WORK = 20_000_000
"""What a command may spend on any document."""
WORK_PER_BYTE = 4
"""The further allowance of work for each byte that the paths search."""
STEPS_PER_VALUE = 24
"""The further allowance of steps, which are all work but reading bytes, for each value that they search."""
WORK_PER_PATH = 500
"""The further allowance for each path or key of a command that has several."""
PYTHON_STEP = 10
"""The cost of one step that runs in Python."""
REPEATED_WRITE = 50
"""The cost of each repeated match of a write."""
READ_BYTES_PER_UNIT = 64
PRINTING = 2
COPYING = 4
"""How many times as long as reading a text it takes to put it in a reply, and in a document."""

FREE_MEMORY = 256 << 20
MEMORY_PER_BYTE = 6
BYTES_PER_VALUE = 40
BYTES_PER_MATCH = 120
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
