"""The addresses at which the tool tries to reach each node. No I/O.

The tool first goes where a cluster client would go, which depends on the seed's
`cluster-preferred-endpoint-type`. It falls back on the IP in CLUSTER NODES, because it may run inside a
network whose clients are outside. The caller must confirm by ID which node has answered.

A node's separate address for clients needs no rule here, because CLUSTER NODES already shows it.
For the addresses that nodes use among themselves, see peers.py.

Source: Redis documentation, CLUSTER SLOTS.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from enum import Enum, auto

from shoal.cli.network.addresses import Address
from shoal.cli.network.replies import Reply
from shoal.cli.topology.views import NodeEntry, node_address


class EndpointType(Enum):
    """Which host a node sends its clients to."""

    IP = auto()
    HOSTNAME = auto()
    UNKNOWN = auto()
    """The host that the client has already connected to."""


def parse_endpoint_type(slots: Reply) -> EndpointType:
    """Infer the endpoint type from a reply to CLUSTER SLOTS, which any cluster client may run.

    A node's metadata has its IP only if the endpoint is something else. Errors count as the default type.
    """
    match slots:
        case [[_, _, [None, *_], *_], *_]:
            return EndpointType.UNKNOWN
        case [[_, _, [_, _, _, list() as metadata], *_], *_] if b"ip" in metadata[::2]:
            return EndpointType.HOSTNAME
    return EndpointType.IP


@dataclass(frozen=True, slots=True)
class Endpoints:
    """How a client that has connected to `seed` finds the other nodes."""

    seed: Address
    endpoint_type: EndpointType = EndpointType.IP

    def candidates(self, entries: Collection[NodeEntry]) -> dict[str, list[Address]]:
        """Map each node's ID to the addresses to try, in order.

        An endpoint that several nodes share is left out. It may be a load balancer, so a second connection
        could reach another node than the one that was confirmed.
        """
        sharers = Counter(self._preferred(entry) for entry in entries if _is_in_service(entry))
        candidates = {}
        for entry in entries:
            preferred = self._preferred(entry)
            fallback = node_address(entry, self.seed)
            if preferred == fallback or sharers[preferred] > 1:
                candidates[entry.id] = [fallback]
            else:
                candidates[entry.id] = [preferred, fallback]
        return candidates

    def _preferred(self, entry: NodeEntry) -> Address:
        if self.endpoint_type is EndpointType.UNKNOWN:
            return Address(self.seed.tcp_host, entry.port)
        if self.endpoint_type is EndpointType.HOSTNAME and entry.hostname:
            return Address(entry.hostname, entry.port)
        return node_address(entry, self.seed)


def _is_in_service(entry: NodeEntry) -> bool:
    """Whether the node still uses its endpoint. A failed one may have passed it on to its replacement."""
    return entry.is_addressable and "fail" not in entry.flags
