"""Opens all listening sockets at startup, before any data file is touched."""

from __future__ import annotations

import errno
import os
import socket
from contextlib import suppress
from dataclasses import field
from pathlib import Path

from shoal.node.runtime.network.listener import listen_tcp, listen_unix
from shoal.node.runtime.network.shared_port.request import unshared_port
from shoal.node.server.cluster.settings import bus_port_of
from shoal.node.server.config.config import Config
from shoal.support.lazy_dataclasses import dataclass

HIGHEST_PORT = 65535
_UNSUPPORTED_PROTOCOL = {
    errno.EAFNOSUPPORT,
    errno.ENOPROTOOPT,
    errno.EPFNOSUPPORT,
    errno.EPROTONOSUPPORT,
    errno.ESOCKTNOSUPPORT,
}


class ListeningFailed(Exception):  # noqa: N818
    """An address cannot be bound. The message names it and gives the reason."""


@dataclass(slots=True)
class Sockets:
    """Listening sockets: for clients, the cluster bus and `metrics-port`."""

    clients: list[socket.socket] = field(default_factory=list)
    tls: list[socket.socket] = field(default_factory=list)
    external: list[socket.socket] = field(default_factory=list)
    sentinel: list[socket.socket] = field(default_factory=list)
    plain: list[socket.socket] = field(default_factory=list)
    plain_tls: list[socket.socket] = field(default_factory=list)
    bus: list[socket.socket] = field(default_factory=list)
    http: list[socket.socket] = field(default_factory=list)
    unix_file: tuple[Path, os.stat_result] | None = None
    """The path and identity of the Unix socket's file. A newer server may replace the file."""

    @property
    def kinds(self) -> list[str]:
        """The kinds of client socket, as the log names them."""
        without_tls = sorted({"unix" if sock.family == socket.AF_UNIX else "tcp" for sock in self.clients})
        return [*without_tls, "tls"] if self.tls else without_tls

    def close(self) -> None:
        """Stop listening, and remove the file of the Unix socket."""
        if self.unix_file is not None:
            path, created = self.unix_file
            with suppress(OSError):
                if os.path.samestat(path.stat(), created):
                    path.unlink()
        for sock in (
            *self.clients,
            *self.tls,
            *self.external,
            *self.sentinel,
            *self.plain,
            *self.plain_tls,
            *self.bus,
            *self.http,
        ):
            sock.close()


def open_sockets(config: Config) -> Sockets:
    """Listen on all configured addresses, or raise ListeningFailed and leave nothing open."""
    sockets = Sockets()
    try:
        sockets.clients += listen_for_clients(config, config.bind, config.port)
        sockets.tls += listen_for_clients(config, config.bind, config.tls_port)
        sockets.external += listen_for_clients(config, config.bind, config.cluster_external_port)
        sockets.sentinel += listen_for_clients(config, config.bind, config.cluster_sentinel_port)
        sockets.plain += listen_for_clients(config, config.bind, unshared_port(config, "cluster_plain_port"))
        sockets.plain_tls += listen_for_clients(
            config, config.bind, unshared_port(config, "cluster_plain_tls_port")
        )
        if config.unixsocket:
            sockets.clients.append(_listen_unix(config))
            path = Path(config.unixsocket).absolute()
            sockets.unix_file = path, path.stat()
        if config.cluster_enabled:
            port = bus_port_of(config)
            if port > HIGHEST_PORT:
                raise ListeningFailed(
                    f"Redis port number too high for cluster mode: the bus would listen on port {port}. "
                    "Use a port below 55536, or set cluster-port."
                )
            sockets.bus += _listen(config, config.bind, port)
        if config.metrics_port:
            sockets.http += _listen(config, config.metrics_bind or config.bind, config.metrics_port)
        if not sockets.clients and not sockets.tls:
            raise ListeningFailed("Configured to not listen anywhere, exiting.")
    except BaseException:
        sockets.close()
        raise
    return sockets


def listen_for_clients(config: Config, bind: tuple[str, ...], port: int) -> list[socket.socket]:
    """Listen on TCP at these addresses, unless `port` is 0. ListeningFailed leaves nothing open."""
    return _listen(config, bind, port, config.tcp_keepalive) if port else []


def _listen_unix(config: Config) -> socket.socket:
    """Listen on `unixsocket`, or raise ListeningFailed."""
    path = config.unixsocket
    group = config.unixsocketgroup
    try:
        return listen_unix(path, config.unixsocketperm, config.tcp_backlog, group)
    except LookupError:
        raise ListeningFailed(f"Failed opening Unix socket {path}: there is no group '{group}'") from None
    except OSError as error:
        raise ListeningFailed(f"Failed opening Unix socket {path}: {error.strerror or error}") from None


def _listen(
    config: Config, bind: tuple[str, ...], port: int, client_keepalive: int | None = None
) -> list[socket.socket]:
    """Open one listening socket per bind address. A leading `-` marks an address that may be missing.

    An address that is in use always fails: clients that connect to it would reach another server.
    """
    opened: list[socket.socket] = []
    for address in bind:
        host = address.removeprefix("-")
        host = {"*": "0.0.0.0", "::*": "::"}.get(host, host)
        try:
            opened.append(listen_tcp(host, port, config.tcp_backlog, client_keepalive))
        except OSError as error:
            is_optional = address.startswith("-") or (host == "::" and opened)
            if error.errno in _UNSUPPORTED_PROTOCOL or (is_optional and error.errno != errno.EADDRINUSE):
                continue
            for sock in opened:
                sock.close()
            raise ListeningFailed(
                f"Could not create server TCP listening socket {host}:{port}: {error.strerror}"
            ) from None
    return opened
