"""Tests of `node/server`, run without sockets."""
