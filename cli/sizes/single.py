"""The size of one slot or key, for `shoal why`. A size that cannot be read soon is left out."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

import trio

from shoal.cli.console.wording import size
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.sizes.display import describe_keys
from shoal.cli.sizes.survey import survey_sizes
from shoal.cli.topology.standalone import open_any
from shoal.cluster.slots import key_slot

_SAMPLE_SECONDS = 0.5
_TIMEOUT = 10
_NAME_COLUMNS = 60


@dataclass(frozen=True, slots=True)
class Measured:
    bytes: int
    fact: str


async def measure_slot(owner: Address, credentials: Credentials, slot: int) -> Measured | None:
    with trio.move_on_after(_TIMEOUT), suppress(CliError):
        sizes = await survey_sizes(owner, credentials, seconds=_SAMPLE_SECONDS, slot=slot)
        if sizes.gaps or not sizes.shards:
            return None
        if not sizes.total_keys:
            return Measured(0, f"Slot {slot} has no keys.")
        about = "" if sizes.has_exact_slots else "about "
        fact = f"Slot {slot} takes {about}{size(sizes.total_bytes)}, in {describe_keys(sizes.total_keys)}."
        for key in sizes.keys[:1]:
            name = key.key if len(key.key) <= _NAME_COLUMNS else f"{key.key[:_NAME_COLUMNS]}..."
            among = " in a sample" if sizes.measured_keys < sizes.total_keys else ""
            fact += f' The largest{among} is "{name}", with {size(key.bytes)}.'
        return Measured(sizes.total_bytes, fact)
    return None


async def measure_key(owner: Address, credentials: Credentials, key: bytes, database: int) -> Measured | None:
    with trio.move_on_after(_TIMEOUT), suppress(CliError):
        async with open_any(owner, credentials) as cluster:
            await cluster.select(database)
            for node in cluster.key_owners().get(key_slot(key), ())[:1]:
                usage = await cluster.key_connection(node).call("MEMORY", "USAGE", key)
                if isinstance(usage, int):
                    return Measured(usage, f"The key takes {size(usage)}.")
                return Measured(0, f"Database {database} has no such key.")
    return None
