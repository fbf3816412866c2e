"""The counters behind CLUSTER SLOT-STATS."""

from __future__ import annotations

from array import array

from shoal.cluster.slot_sets import ranges_of
from shoal.cluster.slots import SLOT_COUNT

NANOSECONDS, BYTES_IN, BYTES_OUT = range(3)
ROW = 4
"""A slot has one cell of padding, so that its counters never span two cache lines."""
CELL_BYTES = 8


class SlotCounters:
    """A table of 512 KiB. The compiled meter writes to `memory` directly."""

    def __init__(self) -> None:
        self.memory = array("Q", [0]) * (ROW * (SLOT_COUNT + 1))
        self.start = -self.memory.buffer_info()[0] // CELL_BYTES % ROW
        """The first cell whose address is a multiple of a row's size."""
        self.cells = memoryview(self.memory)[self.start : self.start + ROW * SLOT_COUNT]

    def add(self, slot: int, nanoseconds: int, bytes_in: int, bytes_out: int) -> None:
        cells = self.cells
        row = ROW * slot
        cells[row + NANOSECONDS] += nanoseconds
        cells[row + BYTES_IN] += bytes_in
        cells[row + BYTES_OUT] += bytes_out

    def column(self, counter: int) -> memoryview:
        """One counter, indexed by slot."""
        return self.cells[counter::ROW]

    def clear(self, slot_bits: int) -> None:
        """Zero the counters of the slots in this bit mask."""
        for first, last in ranges_of(slot_bits):
            self.cells[ROW * first : ROW * (last + 1)] = array("Q", [0]) * (ROW * (last + 1 - first))
