"""Selects the compiled loops or their Python source."""

from typing import TYPE_CHECKING

from shoal.plugin import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.modules.time_series.native import (
        bucket_loops,
        chunk_loops,
        range_loops,
        sample_text_loops,
    )
else:
    from shoal.node.modules.time_series import bucket_loops, chunk_loops, range_loops, sample_text_loops

__all__ = ["bucket_loops", "chunk_loops", "range_loops", "sample_text_loops"]
