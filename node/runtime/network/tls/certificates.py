"""The node's TLS contexts. A reload affects only new connections, and a failed one changes nothing."""

from __future__ import annotations

import os
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING

import trio

from shoal.node.runtime.process.log import Log
from shoal.node.server.cluster.settings import uses_tls_to_peers
from shoal.node.server.config.config import Config
from shoal.node.server.config.directive_types import DirectiveError

if TYPE_CHECKING:
    from shoal.node.runtime.network.tls.contexts import Contexts
    from shoal.node.runtime.network.tls.tls_socket import TlsContext

FileVersion = tuple[int, int, int] | None
"""The inode, size and change time of a file, or None if it is missing."""


class Certificates:
    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self._contexts: Contexts | None = None
        self._versions: list[FileVersion] = []
        """The versions of the files from which the contexts were loaded."""
        self._watching = trio.CancelScope()
        """Cancelling it restarts the loop of `watch_files`."""

    @property
    def contexts(self) -> Contexts:
        assert self._contexts is not None, "TLS is not enabled"
        return self._contexts

    @property
    def for_cluster(self) -> TlsContext | None:
        """The context for dialing the target of MIGRATE, or None for plain TCP."""
        return self.contexts.outbound if self._config.tls_cluster else None

    @property
    def for_replication(self) -> TlsContext | None:
        """The context for dialing the primary, or None for plain TCP."""
        return self.contexts.outbound if self._config.tls_replication else None

    @property
    def for_peer_links(self) -> TlsContext | None:
        """The context for an atomic migration, the proxy and other peer links, or None for plain TCP."""
        return self.contexts.outbound if uses_tls_to_peers(self._config) else None

    def load(self) -> None:
        """Apply the directives, at startup or in CONFIG SET. Raises DirectiveError."""
        config = self._config
        if config.tls_port or config.cluster_plain_tls_port or config.tls_cluster or config.tls_replication:
            versions = _file_versions(config)  # taken first, so that a change during the load is noticed
            self._contexts = _load_contexts(config)
            self._versions = versions
        else:
            self._contexts = None
        self._watching.cancel()  # a reload in progress has the old directives

    async def watch_files(self) -> None:
        """Reload whenever a file changes. The files are read in a thread, so that clients do not wait."""
        while True:
            with trio.CancelScope() as self._watching:
                if self._contexts is None or not self._config.tls_auto_reload_interval:
                    await trio.sleep_forever()
                await trio.sleep(self._config.tls_auto_reload_interval)
                await self._reload_if_changed(copy(self._config))

    async def _reload_if_changed(self, config: Config) -> None:
        """Load new contexts if any file has changed. On failure, log it and keep the old ones."""
        versions = await trio.to_thread.run_sync(_file_versions, config, abandon_on_cancel=True)
        if versions == self._versions:
            return
        try:
            contexts = await trio.to_thread.run_sync(_load_contexts, config, abandon_on_cancel=True)
        except DirectiveError as error:
            self._log.warning(f"Background TLS reload failed, the old certificates stay in use. {error}")
            return
        await trio.lowlevel.checkpoint_if_cancelled()
        self._versions = versions
        self._contexts = contexts
        self._log.notice("TLS materials reloaded successfully")


def _load_contexts(config: Config) -> Contexts:
    from shoal.node.runtime.network.tls.contexts import load_contexts

    return load_contexts(config)


def _file_versions(config: Config) -> list[FileVersion]:
    """Return the version of each configured TLS file, and of each file in the CA directory."""
    paths = [config.tls_cert_file, config.tls_key_file, config.tls_client_cert_file]
    paths += [config.tls_client_key_file, config.tls_ca_cert_file, config.tls_dh_params_file]
    with suppress(OSError, ValueError), os.scandir(config.tls_ca_cert_dir) as entries:
        paths += sorted(entry.path for entry in entries)
    return [_file_version(path) for path in paths if path]


def _file_version(path: str) -> FileVersion:
    """Return the version of a file, or of the target of a symbolic link.

    Kubernetes and certbot renew a certificate by switching such a link.
    """
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return None
    return status.st_ino, status.st_size, status.st_ctime_ns
