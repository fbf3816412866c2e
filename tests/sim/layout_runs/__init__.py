"""Clusters that manage themselves, simulated without an operator. Start with fleet.py, then trial.py."""
