"""The server-wide counters of INFO. Commands and the keyspace have their own."""

from __future__ import annotations

from collections import Counter, deque

from shoal.node.resp.replies import CommandError

SAMPLE_INTERVAL_MS = 100
SAMPLES = 16
"""How many intervals the `instantaneous_` rates are averaged over."""


MAX_ERROR_CODE_LENGTH = 30
MAX_ERROR_CODES = 128
"""Beyond this number, new error codes of scripts are counted under one name, as in Valkey."""


class Rate:
    """How fast a counter rises, over the last second and a half."""

    __slots__ = ("_last", "_last_ms", "_rates")

    def __init__(self) -> None:
        self._rates: deque[float] = deque(maxlen=SAMPLES)
        self._last = 0
        self._last_ms = 0

    @property
    def per_second(self) -> float:
        """The average of the samples."""
        return sum(self._rates) / len(self._rates) if self._rates else 0.0

    def record(self, steady_ms: int, count: int) -> None:
        """Sample the counter. An interval in which it was reset is skipped."""
        elapsed_ms = steady_ms - self._last_ms
        if self._last_ms and elapsed_ms > 0 and count >= self._last:
            rate = (count - self._last) * 1000 / elapsed_ms
            if elapsed_ms < 2 * SAMPLE_INTERVAL_MS:
                self._rates.append(rate)
            else:  # a resting node skips ticks
                self._rates.extend([rate] * min(elapsed_ms // SAMPLE_INTERVAL_MS, SAMPLES))
        self._last = count
        self._last_ms = steady_ms


class Statistics:
    """Counters since the start, or since CONFIG RESETSTAT."""

    def __init__(self) -> None:
        self.commands_rate = Rate()
        self.input_rate = Rate()
        self.output_rate = Rate()
        self.replication_input_rate = Rate()
        self.replication_output_rate = Rate()
        self.turns_rate = Rate()
        self.next_sample_ms = self.next_outage_log_ms = 0
        """When the next tick is due, and when an outage of a single shard may be logged again."""
        self.migrate_links = 0
        """The number of cached MIGRATE connections. CONFIG RESETSTAT keeps it."""
        self.defrag_effort = 0
        """The percentage of the time that defragmentation takes while a pass runs, or else 0."""
        self.defrag_pass_seconds = 0.0
        self.reset()

    def reset(self) -> None:
        """Reset the counters. The rates are kept, since they cover only the recent past."""
        self.connections_received = 0
        self.connections_rejected = 0
        self.clients_evicted = 0
        self.pops_returned = self.pops_dropped = 0
        """The elements of abandoned pops that went back into their lists, and those that could not."""
        self.plain_unknown_outcomes = 0
        """The plain clients that were disconnected because a write may have run, or has run in part."""
        self.scripts_evicted = 0
        self.turns = 0
        self.turns_ns = self.longest_turn_ns = 0
        self.query_limit_disconnections = 0
        self.output_limit_disconnections = 0
        self.input_bytes = 0
        self.output_bytes = 0
        self.replication_input_bytes = 0
        """From the primary. `input_bytes` has only what clients have sent."""
        self.replication_output_bytes = 0
        """The part of `output_bytes` that went to replicas."""
        self.defrag_moves = 0
        self.defrag_seconds = 0.0
        self.snapshots_begun = 0
        self.last_writer_start_us = 0
        """How long it took to start the latest writer process."""
        self.commands = 0
        self.reads = 0
        self.writes = 0
        self.error_counts: Counter[str] = Counter()
        self.cross_slot_calls: Counter[str] = Counter()
        """The commands that a single shard ran although their keys were in several slots, by full name."""

    @property
    def total_input_bytes(self) -> int:
        return self.input_bytes + self.replication_input_bytes

    def time_turns(self, total_ns: int, longest_ns: int) -> None:
        """Record how long one or more turns of the event loop took, in total and at most."""
        self.turns_ns += total_ns
        if longest_ns > self.longest_turn_ns:
            self.longest_turn_ns = longest_ns

    def count_error(self, error: CommandError) -> None:
        """Count an error by its code, for INFO errorstats.

        Scripts can make up codes, so theirs are limited.
        """
        code = error.code
        counts = self.error_counts
        if error.is_from_script:
            start = error.text[: MAX_ERROR_CODE_LENGTH + 1].replace(b"\r", b" ").replace(b"\n", b" ")
            word, space, _ = start.partition(b" ")  # as in the reply, a line break ends the code
            code = word.decode("utf-8", "replace") if space else "ERR"
            if len(counts) >= MAX_ERROR_CODES and code not in counts:
                code = "ERRORSTATS_OVERFLOW"
        counts[code] += 1

    def sample(self, steady_ms: int) -> None:
        """Update the rates. Called on every tick."""
        self.next_sample_ms = steady_ms + SAMPLE_INTERVAL_MS
        self.commands_rate.record(steady_ms, self.commands)
        self.input_rate.record(steady_ms, self.total_input_bytes)
        self.output_rate.record(steady_ms, self.output_bytes)
        self.replication_input_rate.record(steady_ms, self.replication_input_bytes)
        self.replication_output_rate.record(steady_ms, self.replication_output_bytes)
        self.turns_rate.record(steady_ms, self.turns)
