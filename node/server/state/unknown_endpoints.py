"""The clients that are known to follow a redirect without a host, such as `MOVED 3999 :7001`.

The protocol has no capability flag for that, so the name and version from CLIENT SETINFO have to tell.
"""

from __future__ import annotations

import re

from shoal.node.server.state.session import Session
from shoal.support.releases import TOOL_NAME

_FIRST_VERSIONS = {b"redis-py": (8, 2), b"node-redis": (6, 3)}
_VERSION = re.compile(rb"([0-9]{1,4})\.([0-9]{1,4})")


def supports_unknown_endpoint(session: Session) -> bool:
    """Whether the client reuses the host that it has connected to, if a redirect names none."""
    if session.name == TOOL_NAME.encode():
        return True
    library = session.lib_name.partition(b"(")[0]  # a framework appends its own name in parentheses
    if library not in _FIRST_VERSIONS:
        return False
    version = _VERSION.match(session.lib_version)
    return version is not None and (int(version[1]), int(version[2])) >= _FIRST_VERSIONS[library]
