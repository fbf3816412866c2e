"""Disks that hang or stay full."""
