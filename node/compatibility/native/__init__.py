"""Adds attributes to compiled classes."""
