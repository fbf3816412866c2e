"""Tests of the node's packages, without starting a node."""
