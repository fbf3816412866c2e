"""Tests of the reactor, the cluster bus and the resolver."""
