"""Binary search in a sorted list. The compiled loops use `native/sorted_lists.pxd` instead."""

from bisect import bisect_left, bisect_right

__all__ = ["bisect_left", "bisect_right"]
