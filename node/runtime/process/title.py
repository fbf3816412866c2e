"""The process title that `ps` and `top` show."""

from __future__ import annotations

import sys

from shoal.node.server.config.config import Config


def set_title(config: Config) -> None:
    if config.set_proc_title:
        # Imported late, because on macOS it crashes a process that was forked after the import.
        try:
            from setproctitle import setproctitle
        except ImportError:  # a node serves as well under Python's own title
            return
        setproctitle(process_title(config, sys.argv[0]))


def process_title(config: Config, program: str) -> str:
    """Fill in `proc-title-template`. Bytes that are not UTF-8 become replacement characters."""
    title = config.proc_title_template.format_map(
        {
            "title": program,
            "listen-addr": f"{config.bind[0] if config.bind else '*'}:{config.port or config.tls_port}",
            "server-mode": "[cluster]" if config.cluster_enabled else "",
            "port": config.port,
            "tls-port": config.tls_port,
            "unixsocket": config.unixsocket,
            "config-file": config.file or "",
        }
    )
    return title.rstrip().encode("utf-8", "surrogateescape").decode("utf-8", "replace")
