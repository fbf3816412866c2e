"""The plain ports of local nodes. A dead node cannot name its own, so this needs the record of `shoal up`."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.reachability import restart_advice
from shoal.cli.local.ports import is_open, plain_port
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.addresses import Address
from shoal.cli.observe.survey import Survey
from shoal.cluster.slot_sets import ALL_SLOTS


def closed_plain_ports(survey: Survey, local: LocalCluster, asked: int | None) -> Iterator[Finding]:
    """The port that the user has `asked` about affects all keys, because its clients reach none."""
    for member in survey.members.values():
        port = plain_port(local, member.announced.port) if member.is_local else None
        if port and member.reading is None and not is_open(local, port):
            yield Finding(
                "plain-port-down",
                f"The plain port {Address(local.host, port)} refuses connections.",
                [
                    f"It belongs to {member}, which is down",
                    "The plain port of any other node has the same keys",
                ],
                restart_advice(member.announced),
                [member.id],
                ALL_SLOTS if port == asked else 0,
                is_warning=port != asked,
            )
