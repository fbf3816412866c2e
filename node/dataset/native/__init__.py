"""The compiled keyspace and containers, which keep their contents in native memory."""
