"""The plain ports of local nodes. A dead node cannot name its own, so this needs the record of `shoal up`.

A *client port* is a node's `port` or `tls-port`. A *plain port* is its proxy for clients without cluster
support.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.reachability import restart_advice
from shoal.cli.network.addresses import Address
from shoal.cli.observe.survey import ClusterPoll
from shoal.cluster.slot_sets import ALL_SLOTS


def closed_plain_ports(
    survey: ClusterPoll, closed: Mapping[int, Address], asked: int | None
) -> Iterator[Finding]:
    """Report the plain ports, or proxy ports, of local nodes that are down.

    `closed` maps a node's client port to its plain port. The one that the user has `asked` about is a problem
    for all keys, and any other is a warning.
    """
    for member in survey.members.values():
        if member.is_local and member.reading is None and (address := closed.get(member.announced.port)):
            yield Finding(
                "plain-port-down",
                f"The plain port {address} refuses connections.",
                [
                    f"It belongs to {member}, which is down",
                    "The plain port of any other node has the same keys",
                ],
                restart_advice(member.announced),
                [member.id],
                ALL_SLOTS if address.port == asked else 0,
                is_warning=address.port != asked,
            )
