"""Signs of life on the cluster bus while the node is busy with one long command.

How it arises: commands run one at a time, and while one runs nothing else does. The union of two sorted sets
with a million members takes seconds.
What goes wrong without a rule: the other nodes hear nothing for longer than `cluster-node-timeout` and
replace a node that is well. Writes that it acknowledged and had not replicated yet are lost.
The rule: a thread watches whether the bus is served. If it has not been for a fraction of the node timeout,
the thread sends a short packet on every link to another node. Every packet counts there as a sign of life.
Why a node that hangs is still replaced: after `patience` the thread is silent too. By then nobody has been
able to use the node's slots for so long that a failover is the lesser evil, and the data of its replicas is
still young enough for them to stand for election (`cluster-replica-validity-factor`). A process that is
stopped, a machine without power and a broken network silence the thread at once.

The packet is an UPDATE that says of this node what everybody knows. It claims nothing and asks for no answer.
A PING would also tell the names and the shard of its sender, which could be out of date.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace
from threading import Thread

from shoal.cluster.messages import Header, MessageFlag, Update
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slot_sets import NO_SLOTS
from shoal.cluster.wire import encode

BEATS_PER_TIMEOUT = 8
"""A single call into C, such as the sorting of a million strings, holds up this thread as well."""
SHORTEST_PAUSE_SECONDS = 0.05
LONGEST_PATIENCE_SECONDS = 30.0
USUAL_VALIDITY_FACTOR = 10


def patience(settings: ClusterSettings) -> float:
    """For how many seconds a node may be busy without being taken for one that hangs."""
    factor = settings.replica_validity_factor or USUAL_VALIDITY_FACTOR
    return min((factor - 1) * settings.node_timeout_ms / 1000, LONGEST_PATIENCE_SECONDS)


class Heartbeat:
    """The thread, and what it may say."""

    def __init__(
        self, settings: ClusterSettings, send: Callable[[bytes], None], is_asleep: Callable[[], bool]
    ) -> None:
        self._is_asleep = is_asleep
        """Whether the node plays dead: DEBUG SLEEP."""
        self._settings = settings
        self._send = send
        self._is_over = False
        self._header: Header | None = None
        self._served_at = time.monotonic()

    def start(self) -> None:
        """Watch from now on."""
        Thread(target=self._run, name="heartbeat", daemon=True).start()

    def note_served(self, header: Header | None) -> None:
        """The bus is served at this moment. The header says only what is on disk; None to say nothing."""
        self._header = header
        self._served_at = time.monotonic()

    def stop(self) -> None:
        """The node ends: while it frees a large dataset it must not seem to serve."""
        self._is_over = True

    def _run(self) -> None:
        while not self._is_over:
            pause = max(self._settings.node_timeout_ms / 1000 / BEATS_PER_TIMEOUT, SHORTEST_PAUSE_SECONDS)
            time.sleep(pause)
            header, busy_for = self._header, time.monotonic() - self._served_at
            is_busy = pause <= busy_for <= patience(self._settings)
            if header is not None and is_busy and not self._is_asleep() and not self._is_over:
                self._send(encode(_sign_of_life(header)))


def _sign_of_life(header: Header) -> Update:
    """Without the flag that writes are paused: the pause may have ended since."""
    header = replace(header, message_flags=MessageFlag.EXT_DATA)
    return Update(header, 0, header.sender, NO_SLOTS)
