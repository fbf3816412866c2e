"""Tests of blocking, Pub/Sub, tracking and client limits."""
