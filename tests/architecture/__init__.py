"""Checks on the repository itself: purity, sizes, imports, packaging, deployment files and documentation."""
