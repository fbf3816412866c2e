"""The limits of the client protocol. Each has a test at its boundary.

The values are Redis's, so that any client that works there works here.
"""

MAX_INLINE_BYTES = 64 * 1024
"""The longest inline command or header line (`*…`, `$…`), without the line ending."""

MAX_ARGUMENTS = (1 << 31) - 1
"""Per command, including its name."""

MAX_BULK_BYTES = 512 * 1024 * 1024
"""The default of `proto-max-bulk-len`: the longest argument."""

LOWEST_MAX_BULK_BYTES = 1024 * 1024
"""The lowest value that `proto-max-bulk-len` takes."""

MAX_QUERY_BUFFER_BYTES = 1024 * 1024 * 1024
"""The default of `client-query-buffer-limit`: the size of an incomplete command."""

UNAUTHENTICATED_MAX_ARGUMENTS = 10
"""Applies while a client still has to authenticate."""

UNAUTHENTICATED_MAX_BULK_BYTES = 16 * 1024
"""Applies while a client still has to authenticate."""
