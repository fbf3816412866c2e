"""The limits of documents and paths."""

MAX_DEPTH = 128
"""How deeply clients may nest arrays and objects."""
MAX_STORED_DEPTH = 200
"""The same for files and a primary's writes. Redis Stack limits each value that is set, not the document."""
MAX_BYTES = 512 * 1024 * 1024
"""The text of a document or reply."""

MAX_PATH_BYTES = 64 * 1024
MAX_FILTER_DEPTH = 32
FREE_STEPS, STEPS_PER_BYTE = 500_000, 4
"""The work that a path may take. Repeated indexes or `..` would otherwise multiply it without end."""

TOO_DEEP = "ERR recursion limit exceeded"
TOO_LARGE = "ERR the document would be larger than 512 MB"
TOO_LARGE_REPLY = "ERR the reply would be larger than 512 MB"
TOO_MUCH_WORK = "ERR the path visits the same values too often"
