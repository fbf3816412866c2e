"""Tests of directives and configuration files."""
