"""Tests of the cluster state machine and its formats, mostly without processes or real time."""
