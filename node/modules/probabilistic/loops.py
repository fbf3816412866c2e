"""Selects the compiled loops or their Python source."""

from typing import TYPE_CHECKING

from shoal.plugin import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.modules.probabilistic.native import (
        block_loops,
        centroid_loops,
        counting_loops,
        filter_loops,
    )
else:
    from shoal.node.modules.probabilistic import block_loops, centroid_loops, counting_loops, filter_loops

__all__ = ["block_loops", "centroid_loops", "counting_loops", "filter_loops"]
