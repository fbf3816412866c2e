"""Finds out what became of a grant if the target does not know the message OUTCOME."""

from __future__ import annotations

import re
from collections.abc import Generator

from shoal.cluster.slot_sets import ranges_to_bits
from shoal.cluster.state.handoff_records import Handoff
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration import peer_calls
from shoal.node.server.cluster.peer_links import PeerLink

_FINAL_STATES = (b"success", b"failed", b"cancelled")
_match_range = re.compile(rb"(\d{1,5})(?:-(\d{1,5}))?").fullmatch


def has_refused(link: PeerLink, record: Handoff, source: str) -> Generator[int, None, bool]:
    """Whether the target has no such import in progress, and then still sees the source as the owner."""
    jobs = yield from peer_calls.call(link, encode_command((b"CLUSTER", b"GETSLOTMIGRATIONS")))
    if isinstance(jobs, list):
        ours = [job for job in jobs if isinstance(job, list) and record.name.encode() in job]
        if not all(any(state in job for state in _FINAL_STATES) for job in ours):
            return False
    elif "unknown subcommand" not in str(jobs):
        return False
    text = yield from peer_calls.call(link, encode_command((b"CLUSTER", b"NODES")))
    rows = map(bytes.split, text.splitlines() if isinstance(text, bytes) else ())
    lines = {words[0]: words for words in rows if len(words) >= 8}
    target = lines.get(link.peer.id.encode())
    if target is None or not target[2].startswith(b"myself,master"):
        return False
    matches = filter(None, map(_match_range, lines.get(source.encode(), [])[8:]))
    ranges = [(int(match[1]), int(match[2] or match[1])) for match in matches]
    return not record.slots & ~ranges_to_bits((first, last) for first, last in ranges if first <= last)
