"""INFO for a client of the proxy: that of its database's primary, with the cluster's totals.

Libraries send INFO whenever they connect. So its fan-out is best-effort, and concurrent clients share one.

The proxy's clients must see the cluster as one server, so it asks all nodes (`fan_out.py`).
"""

from __future__ import annotations

import re
from functools import cached_property

from shoal.node.resp.parser import Arguments
from shoal.node.resp.writer import encode, encode_command
from shoal.node.server.monitoring import cluster_info
from shoal.node.server.plain import merges
from shoal.node.server.plain.chosen_pipelines import Request
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.fan_out import FanOut, encode_node_local, may_be_alive, members
from shoal.node.server.plain.operation import Operation
from shoal.node.server.plain.upstream_pool import UpstreamSet
from shoal.node.server.state.command_entry import CommandEntry

_POLICY = re.compile(r"maxmemory_policy:[\w-]+")
"""The policy stays that of the database's primary. BullMQ reads it to see whether jobs may be evicted."""


class _Totals(FanOut):
    """A fan-out of INFO that adds up the nodes' figures."""

    @cached_property
    def _sections(self) -> dict[str, str]:
        """The summed sections of INFO by heading, and one that counts the missing nodes, if any."""
        texts = {node: _text(reply) for node, reply in self.replies.items() if not merges.is_error(reply)}
        sections = cluster_info.totals((text, node.owns_slots) for node, text in texts.items())
        absent = [node for node in members(self._forwarding) if node not in texts]
        if missing := [node.slot_count for node in absent if node.owns_slots or may_be_alive(node)]:
            sections[cluster_info.INCOMPLETE] = cluster_info.incomplete_section(len(missing), sum(missing))
        return sections

    def merge(self, replies: list[bytes]) -> bytes:
        """Put the cluster's totals into the INFO of the database's primary.

        Without any primary's part, the reply stays as it is. It says by itself what it lacks.
        """
        has_primary = any(
            node.owns_slots and not merges.is_error(part) for node, part in self.replies.items()
        )
        if merges.is_error(replies[0]) or not has_primary:
            return replies[0]
        own = cluster_info.sections_of(_text(replies[0]))
        own.pop(cluster_info.INCOMPLETE, None)
        merged = own | self._sections
        if policy := _POLICY.search(own.get("# Memory", "")):
            merged["# Memory"] = _POLICY.sub(policy[0], merged["# Memory"])
        return merges.verbatim_like(replies[0], "\r\n".join(merged.values()).encode("latin-1"))


class ClusterInfo:
    """Runs INFO for the clients of a proxy. It keeps the latest fan-out, which others may share."""

    def __init__(self, upstreams: UpstreamSet) -> None:
        self._upstreams = upstreams
        self._latest: _Totals | None = None

    def ask(self, client: PlainClient, entry: CommandEntry, argv: Arguments) -> None:
        """Run INFO, with a fan-out if the wanted sections have totals."""
        data = encode_command(argv)
        wanted = [word.decode("latin-1").lower() for word in argv[1:]]
        if wanted == ["server"] and not client.session.db.index:  # `shoal` needs it even without a primary
            client.answer(encode(entry.handler(client.session, b"server"), client.session.resp))
            return
        if not cluster_info.needs_all_nodes(wanted):
            client.start(Operation([Request(data, client.keyless_slot, may_write=False)]))
            return
        # Only an INFO without arguments is shared, because others may want different sections.
        totals = None if wanted else self._recent(client)
        if totals is None:
            is_quick = "keysizes" not in wanted  # that scans all keys
            upstreams = self._upstreams if is_quick else client.upstreams.dedicated
            totals = _Totals(
                client.forwarding,
                upstreams,
                encode_node_local(argv),
                is_best_effort=is_quick,
            )
        if not wanted:
            self._latest = totals
        merge = totals.merge
        totals.then(
            client,
            lambda: client.start(Operation([Request(data, client.keyless_slot, may_write=False)], merge)),
        )

    def _recent(self, client: PlainClient) -> _Totals | None:
        """Return a fan-out to share: one of this millisecond that has no reply yet.

        An older one could lack a write that was acknowledged before this client asked.
        """
        latest = self._latest
        is_new = latest is not None and latest.began_ms == client.session.steady_ms and not latest.replies
        return latest if is_new else None


def _text(reply: bytes) -> str:
    return merges.verbatim_text(reply).decode("latin-1")
