"""The planner and its rules: pure functions from an inventory to steps. Start with planner.py."""
