"""Nodes with TLS, and the protected cluster bus."""
