"""Test a cluster under faults, and compare its data with what its clients saw.

`workload`, `history` and `checkers` do no I/O and know nothing about the server. The simulator uses them too.
"""
