"""`shoal dashboard`: serve the live web page."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Sequence
from ipaddress import ip_address

import trio

from shoal.cli.commands.watching import watching
from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.live.key_lookup import KeyRow, look_up_key
from shoal.cli.live.monitor import Monitor
from shoal.cli.live.web import build_http_server
from shoal.cli.network.addresses import Address, is_wildcard
from shoal.cli.network.client import Credentials
from shoal.cli.sizes.ranking import Sizes
from shoal.cli.sizes.survey import survey_sizes


async def run_dashboard(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    listen: Address,
    names: Sequence[str],
    title: str,
) -> None:
    """Serve the dashboard until the command is interrupted."""
    with _listen(listen) as listener:
        ip, port, *_ = listener.getsockname()
        async with (
            watching(seed, credentials, with_traffic=True) as observer,
            trio.open_nursery() as nursery,
        ):
            monitor = Monitor(observer, title)
            token = secrets.token_hex(16)
            # The token travels without TLS, so it unlocks values only if no other machine is meant to ask.
            is_private = ip_address(ip).is_loopback and not names

            async def look_up(key: bytes) -> list[KeyRow]:
                return await look_up_key(observer.poll, credentials, key, with_preview=is_private)

            async def survey() -> Sizes:
                return await survey_sizes(observer.poll.topology.seed, credentials)

            server = build_http_server(monitor, [listen.host, *names], token, look_up, survey)
            nursery.start_soon(server.serve, listener)
            if not ip_address(ip).is_loopback:
                printer.warning(
                    "The page has no login and no TLS. Anyone who reaches it sees the nodes and their "
                    "figures. With the token in the URL, it also shows hot and large keys, slow commands, "
                    "and the type, size and TTL of any key."
                )
            url = f"http://{Address(_without_wildcard(listen.host or ip), port)}/{token}/"
            printer.line(f"The dashboard is at {url} (Ctrl-C stops it)")
            printer.document({"url": url})
            while True:
                await monitor.update()


def _listen(address: Address) -> socket.socket:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    try:
        return socket.create_server((address.host, address.port), family=family)
    except (OSError, TypeError) as problem:  # TypeError: a name that cannot be encoded
        reason = str(problem.args[-1]).partition(" (")[0]
        raise CliError(f"cannot listen on {address}: {reason}; choose another --host or --port") from problem


def _without_wildcard(host: str) -> str:
    """Replace a wildcard address, which a browser cannot open, with the loopback address."""
    if not is_wildcard(host):
        return host
    return "::1" if ":" in host else "127.0.0.1"
