"""A plug-in timer whose runs a test can observe."""

from __future__ import annotations

from shoal import plugin
from shoal.plugin import CommandError


def counting_timer():
    """Declare a timer that increments a key. Returns its replies and errors."""
    replies = []

    @plugin.timer(every_ms=1000)
    def count(call, execute):
        try:
            replies.append(execute(b"INCR", b"ticks"))
        except CommandError as error:
            replies.append(str(error).split()[0])

    return replies
