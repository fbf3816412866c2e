"""`tls=True`: the certificates of a group of nodes, and the settings that nodes and clients need."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from shoal.cli.embedded.directives import Config
from shoal.cli.local.certificates import client_files, client_options, create_certificates, node_directives
from shoal.cli.local.client_settings import redis_py_files, tls_query
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.topology.databases import PLAIN_TLS_PORT


class GroupTls:
    """A new CA, with one certificate for all nodes and one for clients, in the group's directory."""

    def __init__(self, root: Path) -> None:
        create_certificates(root, LOCAL_HOST)
        self._root = root
        self._files = client_files(root)
        self.options = client_options(root)
        """For the connections of this program itself."""

    @property
    def cacert(self) -> str:
        return self._files["cacert"]

    @property
    def url_query(self) -> str:
        """The end of a URL, from which redis-py reads the certificates."""
        return tls_query(self._files)

    @property
    def redis_py_options(self) -> dict[str, Any]:
        return {"ssl": True, **redis_py_files(self._files)}

    def directives(self, port: int) -> Config:
        """Return the directives of a node that has only TLS.

        Like a managed Redis, it asks for no client certificate, so an application needs only the CA.
        """
        return {**node_directives(self._root, port), "tls-auth-clients": False}


def check_tls_names(config: Config) -> None:
    """Raise ValueError for a directive that would replace the generated certificates or the TLS ports."""
    reserved = {*node_directives(Path(), 0), PLAIN_TLS_PORT}
    for name in config:
        if name.lower() in reserved:
            raise ValueError(f"config cannot set {name} together with tls, which sets it itself")
