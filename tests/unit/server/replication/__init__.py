"""Tests of primaries and replicas that are connected in memory."""
