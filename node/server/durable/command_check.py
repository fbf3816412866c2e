"""Decides whether a command's reply must wait for confirmation.

The fast path does not look at commands, so its replies always wait. That would also hold the handshake of the
replica which the shard is waiting for. So a new client takes the slow path until it first uses the dataset.
"""

from __future__ import annotations

from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError
from shoal.node.server.command_entry import CommandEntry
from shoal.node.server.gates import Gates
from shoal.node.server.session import Session

_READS_OR_WRITES = int(Flag.READONLY | Flag.WRITE)
_USES_DATA = {
    "CLUSTER|COUNTKEYSINSLOT": True,
    "CLUSTER|GETKEYSINSLOT": True,
    "DBSIZE": False,
    "FUNCTION|DUMP": True,
    "FUNCTION|LIST": True,
}
"""Exceptions to the flags. Tools close a slot once it is empty. DBSIZE is a statistic, like INFO."""


def check_durable(gates: Gates, session: Session, entry: CommandEntry) -> None:
    """Raise CommandError if the command needs data that this node must not serve."""
    name = entry.spec.name
    uses_data = _USES_DATA.get(name, entry.names_keys or bool(entry.flag_bits & _READS_OR_WRITES))
    runs_on_data = uses_data and not gates.durability_problem
    skips = not runs_on_data and (session.skips_confirmation or not session.out)
    if skips != session.skips_confirmation:
        session.skips_confirmation = skips
    if gates.durability_problem and (uses_data or name == "CLUSTER|SETSLOT"):
        raise CommandError(f"CLUSTERDOWN {gates.durability_problem}")
