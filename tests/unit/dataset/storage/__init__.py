"""Tests of `node/dataset/storage` and its compiled counterpart."""
