"""Find nodes as cluster clients do: from CLUSTER SLOTS and from redirects.

Both follow `cluster-preferred-endpoint-type`. An empty endpoint means the host that the client connected to.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from shoal.cli.errors import ReplyError
from shoal.cli.network.addresses import LOCAL_HOST, Address, parse_address
from shoal.cli.network.blocking import BlockingClient, Frame
from shoal.cluster.slots import SLOT_COUNT

_NO_HOSTNAME = "?"
"""The endpoint of a node that should be reached by its hostname, but has none."""


class OwnedRange(NamedTuple):
    first: int
    last: int
    primary: Address


class Redirect(NamedTuple):
    slot: int
    target: Address
    is_ask: bool


def read_slot_ranges(client: BlockingClient) -> list[OwnedRange]:
    """Return the slots that have a primary, in ascending order. Raises ReplyError or ConnectionLostError."""
    entries = client.call("CLUSTER", "SLOTS").items
    try:
        return sorted(_parse_range(entry, client.address) for entry in entries)
    except ValueError:
        raise ReplyError(f"{client.address} sent an invalid reply to CLUSTER SLOTS") from None


def read_primaries(client: BlockingClient) -> list[Address]:
    """Return the primaries that own slots, in the order of their slots.

    A node that has yet to join knows none, also if it says so with `cluster-hide-partial-slot-map`.
    """
    try:
        ranges = read_slot_ranges(client)
    except ReplyError as error:
        if error.code != "CLUSTERDOWN":
            raise
        return []
    return list(dict.fromkeys(owned.primary for owned in ranges))


def parse_redirect(reply: Frame, sender: Address | str) -> Redirect | None:
    """Parse MOVED or ASK. Returns None for any other reply."""
    if not reply.is_error:
        return None
    with suppress(ValueError):
        code, slot, endpoint = reply.text.split()
        if code in ("MOVED", "ASK") and 0 <= int(slot) < SLOT_COUNT:
            host, _, port = endpoint.rpartition(":")
            return Redirect(int(slot), _address(host, port, sender), is_ask=code == "ASK")
    return None


def _parse_range(entry: Frame, sender: Address | str) -> OwnedRange:
    first, last, primary, *_ = entry.items
    endpoint, port, *details = primary.items
    if not first.integer <= last.integer < SLOT_COUNT:
        raise ValueError
    host = endpoint.text
    if host == _NO_HOSTNAME and details:
        metadata = [item.text for item in details[-1].items]
        host = dict(zip(metadata[::2], metadata[1::2], strict=True)).get("ip", "")
    return OwnedRange(first.integer, last.integer, _address(host, port.text, sender))


def _address(host: str, port: str, sender: Address | str) -> Address:
    if host in ("", _NO_HOSTNAME):
        host = sender.host if isinstance(sender, Address) else LOCAL_HOST
    return parse_address(f"{host}:{port}")
