"""Find the slots in which Valkey 9 has keys of a database above 0. The tool must not move them.

Valkey spreads each database over all slots. A key-by-key move takes only database 0 along, and the source
then deletes the rest. An atomic move copies all databases, but Valkey 9.0 and 9.1 apply the writes that
arrive meanwhile to the last database copied.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.errors import CliError
from shoal.cli.network.client import Client
from shoal.cli.topology.info import parse_info_reply
from shoal.cli.topology.info_fields import other_databases
from shoal.cli.topology.key_counts import count_keys


async def slots_with_other_databases(link: Client, slots: Sequence[int]) -> set[int]:
    """Return those of the slots in which the node has keys of a database above 0.

    A node that refuses INFO counts as having none. So does Shoal, whose databases move whole.
    """
    server, keyspace = await link.call_many([("INFO", "server"), ("INFO", "keyspace")])
    if "shoal_version" in parse_info_reply(server):
        return set()
    found: set[int] = set()
    for database in other_databases(parse_info_reply(keyspace)):
        counts = await count_keys(link, slots, database)
        found.update(slot for slot, keys in zip(slots, counts, strict=True) if keys)
    return found


def refusal_for(link: Client, slot: int) -> CliError:
    """Build the error for such a slot."""
    return CliError(
        f"{link.address} has keys of a database above 0 in slot {slot}, and this tool could lose data "
        "if it moved that slot; use valkey-cli --cluster without atomic migration"
    )
