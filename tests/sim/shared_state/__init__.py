"""Shared users, functions and directives on simulated nodes."""
