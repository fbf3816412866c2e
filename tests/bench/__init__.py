"""Benchmarks that compare Shoal with redis-server in the same run. They are not part of the test suite."""
