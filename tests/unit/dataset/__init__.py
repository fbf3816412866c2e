"""Tests of the keyspace."""
