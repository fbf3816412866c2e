"""The two pages of `shoal dashboard`. No request causes a command to a node."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Collection, Sequence
from dataclasses import asdict
from functools import partial
from hashlib import sha256
from importlib.resources import files
from string import Template

from shoal.cli.console.terminal import print_stderr
from shoal.cli.live.monitor import Monitor
from shoal.cli.network.addresses import is_ip
from shoal.http_server import HttpServer, Response

MAX_CONNECTIONS = 64


def build_http_server(monitor: Monitor, names: Sequence[str]) -> HttpServer:
    """`names` are the host names under which browsers may ask, besides localhost and IP addresses."""
    html = Response(_build_page().encode(), content_type="text/html; charset=utf-8")

    async def page() -> Response:
        return html

    async def state() -> Response:
        return Response(json.dumps(asdict(monitor.overview)).encode(), content_type="application/json")

    refusal = partial(_refusal, {"localhost", *map(str.lower, names)})
    return HttpServer({"/": page, "/state": state}, refusal, print_stderr, MAX_CONNECTIONS)


def _build_page() -> str:
    """The page's security policy allows only its own script and style, by their hashes."""
    html, css, js = (
        files("shoal.cli.live").joinpath(f"page.{kind}").read_text("utf-8") for kind in ("html", "css", "js")
    )
    css_hash, js_hash = (b64encode(sha256(text.encode()).digest()).decode() for text in (css, js))
    return Template(html).substitute(css=css, js=js, css_hash=css_hash, js_hash=js_hash)


def _refusal(names: Collection[str], _peer: str, host: str) -> str | None:
    """Stop DNS rebinding: a web site can point its own name at this port, and then read the page."""
    name = re.sub(r":[0-9]*$", "", host).lower()
    if name in names or is_ip(name.removeprefix("[").removesuffix("]")):
        return None
    return "This host name is not allowed. Add it with --allow-host."
