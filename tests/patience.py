"""How long a test waits for a condition.

A short deadline would test how busy the machine is: when ten nodes start on two shared cores, each can take a
minute. This deadline only ends a test whose condition never becomes true.
"""

from __future__ import annotations

DEADLINE_SECONDS = 300.0
