"""Tests of the RDB, DUMP and AOF codecs."""
