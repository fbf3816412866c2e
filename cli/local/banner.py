"""What `shoal up` prints when the nodes are ready: a table of them, and how to connect.

It has the short form of summary.py. `shoal status --clients` prints all settings.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.local.certificates import client_files
from shoal.cli.local.choice import REPLICAS_WITH_SPARE
from shoal.cli.local.client_settings import plain_settings, plain_url, sentinel_settings
from shoal.cli.local.descriptions import (
    configured_values,
    describe_extra_ports,
    describe_standalone,
    read_info,
    role_of,
)
from shoal.cli.local.directives import without_secrets
from shoal.cli.local.ports import SENTINEL_PORT, extra_port, metrics_port, plain_port, url_port
from shoal.cli.local.selection import select
from shoal.cli.local.state import FIRST_PORT, LocalCluster
from shoal.cli.local.summary import client_lines, next_steps
from shoal.cli.local.voting import majority_warnings
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, Links
from shoal.cli.tasks import for_each
from shoal.cli.topology.databases import default_database
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.health import describe_local, slots_or_primary
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.slot_plans import durable_replicas
from shoal.cli.topology.views import LiveNode, Topology
from shoal.node import build_record

Start = Literal["new", "resumed", "running"]
"""Whether `shoal up` has created the server, started it from its files, or found it running."""

_REDIS_PY_TLS = ", ssl=True, ssl_ca_certs={cacert!r}, ssl_certfile={cert!r}, ssl_keyfile={key!r}"
_CLUSTER_CLIENTS = (
    "Only cluster clients work here. For redis.Redis(), Celery, rq or Django's cache, run",
    "shoal up --standalone (one server), or stop this cluster and start it with --plain.",
)
_PLAIN_CLIENTS = ("Any client works on a plain port. Cluster clients use the seeds.",)
_WHOLE_DATABASES = (
    "Give each application its own database from 1 to {last}, which lives on one shard.",
    "Database 0 is spread over all shards: for large caches, not for queues.",
)
_SHARD_CLIENTS = (
    "Sentinel and cluster clients follow a failover. Other clients must connect to the primary.",
)
_STANDALONE_CLIENTS = (
    "Any plain client works here. For cluster clients, run shoal up.",
    "For plain clients with failover, run shoal up --plain --plain-port 6400.",
)


@dataclass(frozen=True, slots=True)
class Banner:
    """The summary that `shoal up` prints: the nodes, and how clients connect."""

    info: Mapping[str, str]
    """The INFO fields of the first node."""
    view: Topology
    """It has no nodes for a standalone server."""
    has_password: bool

    @property
    def shard(self) -> LiveNode | None:
        return self.view.single_shard

    def print(
        self,
        cluster: LocalCluster,
        directory: Path,
        seconds: float,
        printer: Printer,
        *,
        start: Start,
        is_detached: bool,
    ) -> None:
        """Print the result, the node table and how to connect, or the same facts as JSON."""
        if not printer.errors:
            printer.ok(self._result(cluster, seconds, start))
        described = self._print_nodes(cluster, printer)
        for text in majority_warnings(self.view):
            printer.warning(text)
        self._print_summary(cluster, directory, printer, start=start, is_detached=is_detached)
        files = client_files(directory) if cluster.tls else {}
        plain = _plain_address(cluster)
        sentinels = self._sentinels(cluster)
        printer.document(
            {
                "seconds": round(seconds, 3),
                "directory": str(directory),
                "standalone": cluster.standalone,
                "implementation": self._implementation,
                "seeds": list(map(str, self._seeds)),
                "directives": list(without_secrets(cluster.directives)),
                **({"sentinel_name": self.shard.sentinel_name} if self.shard else {}),
                **({"sentinels": [*sentinels]} if sentinels else {}),
                **({"url": self._url(plain, files)} if plain else {}),
                **({"tls": {**files}} if files else {}),
                "nodes": described,
            }
        )

    def settings(self, cluster: LocalCluster, directory: Path) -> dict[str, list[str]]:
        """Return all addresses, and the settings of each client library and framework."""
        files = client_files(directory) if cluster.tls else {}
        is_alone = _is_alone(directory)
        lines = {} if cluster.standalone else {"seeds": [",".join(map(str, self._seeds))]}
        if sentinels := self._sentinels(cluster):
            lines["sentinels"] = [",".join(sentinels)]
        lines["data"] = [str(directory)]
        if plain := _plain_address(cluster):
            lines |= self._plain_lines(plain, files)
            lines |= self._queue_lines(cluster, directory, is_alone=is_alone)
        else:
            lines |= self._client_lines(self._seeds, files, is_alone=is_alone)
        return lines

    def _result(self, cluster: LocalCluster, seconds: float, start: Start) -> str:
        what = cluster.kind if cluster.standalone else f"cluster of {count(len(self.view.nodes), 'node')}"
        ready = f"A {what} is ready after {seconds:.1f} s."
        if start == "new":
            return ready
        if cluster.standalone:
            keys = sum(keys_by_database(self.info).values())
        else:
            keys = sum(node.keys for node in self.view.primaries)
        return f"{ready} {'Resumed with' if start == 'resumed' else 'It has'} {count(keys, 'key')}."

    def _print_summary(
        self, cluster: LocalCluster, directory: Path, printer: Printer, *, start: Start, is_detached: bool
    ) -> None:
        """Print how to connect, and the next steps."""
        if self._implementation == "python" and start == "new" and not _is_pure_on_purpose():
            printer.line("Shoal runs in pure Python, which is several times slower. shoal logs says why.")
        printer.line()
        is_alone = _is_alone(directory)
        lines = client_lines(cluster, directory, self.view, has_password=self.has_password)
        lines |= next_steps(
            cluster,
            directory,
            self.view.seed,
            has_password=self.has_password,
            is_alone=is_alone,
            is_detached=is_detached,
        )
        for label, text in lines.items():
            printer.line(f"{label:<17}{text}")

    @property
    def _implementation(self) -> str | None:
        return self.info.get("shoal_implementation")

    @property
    def _seeds(self) -> list[Address]:
        return [node.address for node in self.view.nodes] or [self.view.seed]

    def _sentinels(self, cluster: LocalCluster) -> list[str]:
        ports = [extra_port(SENTINEL_PORT, cluster, cluster.directives, seed.port) for seed in self._seeds]
        return [str(Address(cluster.host, port)) for port in ports if port]

    def _print_nodes(self, cluster: LocalCluster, printer: Printer) -> list[Json]:
        if not cluster.standalone:
            return print_nodes(cluster, self.view.nodes, printer)
        _print_table(cluster, ["role"], {self.view.seed: [role_of(self.info)]}, printer)
        return [describe_standalone(cluster, self.info)]

    def _url(self, address: Address, files: Mapping[str, str]) -> str:
        return plain_url(
            address, default_database(self.view), has_password=self.has_password, tls_files=files
        )

    def _plain_lines(self, address: Address, files: Mapping[str, str]) -> dict[str, list[str]]:
        """Return the banner's lines for clients that use the proxy (the plain port)."""
        advice = list(_PLAIN_CLIENTS)
        if self.view.whole_databases and not self.shard:
            advice += [line.format(last=self.view.databases - 1) for line in _WHOLE_DATABASES]
        options = f"{self._cli_options(address, files)} -n {default_database(self.view)}"
        return {
            "clients": advice,
            **plain_settings(self._url(address, files)),
            "redis-cli": [f"redis-cli{options}"],
            "shoal cli": [f"shoal cli{options}"],
        }

    def _queue_lines(self, cluster: LocalCluster, directory: Path, *, is_alone: bool) -> dict[str, list[str]]:
        """Return the commands that would make this cluster safe for job queues, if it is not yet.

        They enable durable mode and at-least-once pops, and keep the keys and the URL.
        """
        values = configured_values(directory, cluster)
        is_default = is_alone and directory.name == str(FIRST_PORT)
        where = "" if is_default else f" --dir {shlex.quote(str(directory))}"
        options = where + " --askpass" * self.has_password
        steps = []
        directives = ""
        if values.get("cluster-durable-replicas", "0") == "0":
            if cluster.replicas < REPLICAS_WITH_SPARE:
                steps.append(f"shoal scale{options} --replicas {REPLICAS_WITH_SPARE}")
            needed = durable_replicas(max(cluster.replicas, REPLICAS_WITH_SPARE))
            directives += f" --cluster-durable-replicas {needed} --appendonly yes"
        if values.get("at-least-once-pops", "").lower() != "yes":
            directives += " --at-least-once-pops yes"
        steps += [f"shoal down{where}", f"shoal up{options} --detach --{directives}"]
        return {"queues": [f"To lose no job in a failover: {' && '.join(steps)}"]} if directives else {}

    def _cli_options(self, address: Address, files: Mapping[str, str]) -> str:
        options = f" -h {address.host} -p {address.port}{' --askpass' * self.has_password}"
        if files:
            options += " --tls" + "".join(f" --{name} {shlex.quote(path)}" for name, path in files.items())
        return options

    def _client_lines(
        self, seeds: list[Address], files: Mapping[str, str], *, is_alone: bool
    ) -> dict[str, list[str]]:
        """Return the banner's lines for Sentinel, cluster or standalone clients, as the server requires."""
        first = self.shard.address if self.shard else seeds[0]
        login = " --askpass" if self.has_password else ""
        options = f"{' -c' if self.view.nodes else ''}{self._cli_options(first, files)}"
        arguments = f'host="{first.host}", port={first.port}' + ', password="..."' * self.has_password
        if files:
            arguments += _REDIS_PY_TLS.format(**files)
        if self.shard:
            name = self.shard.sentinel_name
            advice: tuple[str, ...] = _SHARD_CLIENTS
            settings = sentinel_settings(seeds, name, has_password=self.has_password, tls_files=files)
        elif self.view.nodes:
            advice = _CLUSTER_CLIENTS
            settings = {
                "redis-py": ["from redis.cluster import RedisCluster", f"client = RedisCluster({arguments})"]
            }
        else:
            advice = _STANDALONE_CLIENTS
            settings = {
                "URL": [plain_url(first, 0, has_password=self.has_password, tls_files=files)],
                "redis-py": ["from redis import Redis", f"client = Redis({arguments})"],
            }
        return {
            "clients": list(advice),
            "redis-cli": [f"redis-cli{options}"],
            **settings,
            # Without an address, it finds a node that is running.
            "shoal cli": [f"shoal cli{login if is_alone else options}"],
        }


async def read_banner(cluster: LocalCluster, links: Links, credentials: Credentials) -> Banner:
    """Ask the nodes, once they are ready, for what the banner shows."""
    first = next(iter(links.values()))
    nodes = [] if cluster.standalone else await for_each(list(links.values()), read_node)
    return Banner(
        await read_info(first), Topology(first.address, tuple(nodes)), credentials.password is not None
    )


def print_nodes(cluster: LocalCluster, nodes: Sequence[LiveNode], printer: Printer) -> list[Json]:
    """Print the table of a cluster, and return the same facts for `--json`."""
    rows = {node.address: [node.role, slots_or_primary(node, nodes, printer)] for node in nodes}
    _print_table(cluster, ["role", "slots"], rows, printer)
    return [
        describe_local(node, cluster.process_of(node.address.port).pid)
        | describe_extra_ports(cluster, node.address.port)
        for node in nodes
    ]


def _print_table(
    cluster: LocalCluster, columns: Sequence[str], cells: Mapping[Address, Sequence[str]], printer: Printer
) -> None:
    header = ["node", *columns, "pid"]
    if plain_port(cluster, cluster.ports[0]):
        header.append("plain port")
    if metrics_port(cluster, cluster.directives, cluster.ports[0]):
        header.append("metrics")
    rows = []
    for address, own in cells.items():
        rows.append([str(address), *own, str(cluster.process_of(address.port).pid)])
        if plain := plain_port(cluster, address.port):
            rows[-1].append(str(plain))
        if metrics := metrics_port(cluster, cluster.directives, address.port):
            rows[-1].append(f"http://{Address(cluster.host, metrics)}/metrics")
    printer.table(header, rows)


def _is_pure_on_purpose() -> bool:
    """Whether SHOAL_PURE is set, or was when Shoal was installed."""
    return os.environ.get("SHOAL_PURE", "") not in ("", "0") or not build_record.was_attempted()


def _plain_address(cluster: LocalCluster) -> Address | None:
    port = url_port(cluster, cluster.directives)
    return Address(cluster.host, port) if port else None


def _is_alone(directory: Path) -> bool:
    """Whether `shoal cli` finds the server of this directory without arguments."""
    selection = select()
    is_selected = selection.server is not None and selection.server.directory == directory
    return is_selected and len(selection.candidates) == 1
