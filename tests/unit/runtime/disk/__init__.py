"""Tests of the node's files, including disk faults and crashes."""
