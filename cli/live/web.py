"""The routes of `shoal dashboard`. Only /key and /sizes, which need the token, send commands to the nodes.

The page loads /history once, and then extends it with the last few samples, which /state repeats.
Every public route is also under /TOKEN/, and only there does the state have stored values. The token is in
the path so that the page's relative links, and scripts that append "state" to the printed URL, keep it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import asdict
from functools import partial
from importlib.resources import files
from math import inf

import trio

from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError
from shoal.cli.live.key_lookup import KeyRow
from shoal.cli.live.monitor import Monitor
from shoal.cli.live.totals import Sample
from shoal.cli.network.addresses import is_ip
from shoal.cli.sizes.display import sections, summary
from shoal.cli.sizes.ranking import Sizes
from shoal.support.http_server import HttpServer, Page, Response

MAX_CONNECTIONS = 64
SAMPLES_IN_STATE = 15
_NEW_URL = (
    "The dashboard has a new URL after each start: open the one that shoal dashboard printed. "
    "Without it, / shows all but the keys."
)
_CONTENT_TYPES = {"html": "text/html", "css": "text/css", "js": "text/javascript"}

Lookup = Callable[[bytes], Awaitable[Sequence[KeyRow]]]
Survey = Callable[[], Awaitable[Sizes]]


def build_http_server(
    monitor: Monitor, names: Sequence[str], token: str, look_up: Lookup, survey: Survey
) -> HttpServer:
    """Build the dashboard's server.

    `names` are the host names under which browsers may ask, besides localhost and IP addresses.
    """

    def state(*, with_values: bool) -> object:
        overview = monitor.overview if with_values else monitor.overview.without_values()
        return asdict(overview) | {"samples": monitor.latest(SAMPLES_IN_STATE)}

    def history() -> object:
        return {"columns": Sample._fields, "samples": list(monitor.history)}

    routes = {"/history": _json_page(monitor, history)}
    for file in files("shoal.cli.live").joinpath("page").iterdir():
        if content_type := _CONTENT_TYPES.get(file.name.rpartition(".")[2]):
            response = Response(file.read_bytes(), content_type=f"{content_type}; charset=utf-8")
            routes["/" + file.name.removesuffix("index.html")] = partial(_fixed_page, response)
    routes |= {f"/{token}{path}": page for path, page in routes.items()}
    routes["/state"] = _json_page(monitor, partial(state, with_values=False))
    routes[f"/{token}/state"] = _json_page(monitor, partial(state, with_values=True))
    routes[f"/{token}/sizes"] = _sizes_page(survey)
    refusal = partial(_refusal, {"localhost", *map(str.lower, names)})
    lookups = {f"/{token}/key": partial(_key_page, look_up, trio.Lock())}
    return HttpServer(routes, refusal, print_stderr, MAX_CONNECTIONS, hint=_NEW_URL, query_routes=lookups)


async def _key_page(look_up: Lookup, turn: trio.Lock, key: bytes) -> Response:
    """Describe a key. Lookups take turns, so that browsers cannot use up the nodes' connections."""
    document: dict[str, object]
    try:
        async with turn:
            document = {"rows": [asdict(row) for row in await look_up(key)], "error": ""}
    except CliError as failure:
        document = {"rows": [], "error": str(failure)}
    return Response(json.dumps(document).encode(), content_type="application/json")


def _sizes_page(survey: Survey) -> Page:
    """Return a route that measures what is large. Browsers that ask meanwhile share the result."""
    turn = trio.Lock()
    finished_at = -inf
    document: dict[str, object] = {}

    async def page() -> Response:
        nonlocal finished_at, document
        asked_at = trio.current_time()
        async with turn:
            if finished_at < asked_at:
                try:
                    sizes = await survey()
                    rows = {title: list(map(asdict, rows)) for title, rows in sections(sizes).items()}
                    document = {"sections": rows, "summary": summary(sizes), "errors": sizes.gaps}
                except CliError as failure:
                    document = {"sections": {}, "summary": "", "errors": [str(failure)]}
                finished_at = trio.current_time()
        return Response(json.dumps(document).encode(), content_type="application/json")

    return page


async def _fixed_page(response: Response) -> Response:
    return response


def _json_page(monitor: Monitor, document: Callable[[], object]) -> Page:
    """Return a route that serves a document as JSON.

    The document is encoded once for each round, however many browsers ask.
    """
    encoded_for = None
    body = b""

    async def page() -> Response:
        nonlocal encoded_for, body
        if encoded_for is not monitor.overview:
            encoded_for = monitor.overview
            body = json.dumps(document(), separators=(",", ":")).encode()
        return Response(body, content_type="application/json")

    return page


def _refusal(names: Collection[str], _peer: str, host: str) -> str | None:
    """Return a refusal if the Host header is not allowed, or None.

    This stops DNS rebinding, in which a web site points its own name at this port to read the page.
    """
    name = re.sub(r":[0-9]*$", "", host).lower()
    if name in names or is_ip(name.removeprefix("[").removesuffix("]")):
        return None
    return "This host name is not allowed. Add it with --allow-host."
