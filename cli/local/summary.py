"""The lines below the table of `shoal up`: one for each kind of client, and the next steps."""

from __future__ import annotations

import shlex
from pathlib import Path

from shoal.cli.local.certificates import FOLDER
from shoal.cli.local.client_settings import plain_url
from shoal.cli.local.ports import url_port
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.addresses import Address
from shoal.cli.topology.databases import default_database
from shoal.cli.topology.views import Topology


def client_lines(
    cluster: LocalCluster, directory: Path, view: Topology, *, has_password: bool
) -> dict[str, str]:
    """Map each kind of client to a line for redis-py. `...` stands for the password and the certificates."""
    seed = view.seed
    options = ', password="..."' * has_password + ", ssl=True, ..." * cluster.tls

    def plain_client(address: Address, database: int) -> str:
        url = plain_url(address, database, has_password=has_password, tls_files={})
        if cluster.tls:
            return f'redis.from_url("{url.replace("redis", "rediss", 1)}", ...)'
        return f'redis.from_url("{url}")'

    lines = {}
    if cluster.standalone:
        lines["Any client"] = plain_client(seed, 0)
    elif shard := view.single_shard:
        name = shard.sentinel_name
        code = f'redis.Sentinel([("{seed.host}", {seed.port})]).master_for("{name}")'
        lines["Sentinel client"] = f"{seed}, for the name {name}" if options else code  # code would wrap
    else:
        lines["Cluster client"] = f'redis.RedisCluster("{seed.host}", {seed.port}{options})'
    if port := url_port(cluster, cluster.directives):
        database = default_database(view)
        lines["Other clients"] = plain_client(Address(cluster.host, port), database)
        if database and not view.single_shard:
            lines["Databases"] = f"{database} lives on one shard; cluster clients see only 0"
    elif not cluster.standalone:
        lines["Other clients"] = "stop it, and start it again with --plain"
    if cluster.tls:
        lines["Certificates"] = str(directory / FOLDER)
    return lines


def next_steps(
    cluster: LocalCluster,
    directory: Path,
    seed: Address,
    *,
    has_password: bool,
    is_alone: bool,
    is_detached: bool,
) -> dict[str, str]:
    """Map each next step to its command. Unless the server `is_alone`, the commands name it."""
    address = "" if is_alone else f" {seed}"
    login = " --askpass" * has_password
    if cluster.tls and not is_alone:  # only the folder leads to the certificates
        tool = f"SHOAL_TARGET={shlex.quote(str(directory))} shoal"
        shell = f"{tool} cli"
        dashboard = f"{tool} dashboard"
    else:
        shell = "shoal cli" if is_alone else f"shoal cli{' -c' * (not cluster.standalone)} -u {seed}"
        dashboard = f"shoal dashboard{address}"
    stop = f"shoal down{address}" if is_detached else "Ctrl-C"
    return {
        "TLS settings" if cluster.tls else "Celery, Django": f"shoal status{address} --clients{login}",
        "Shell": shell + login,
        "Dashboard": dashboard + login,
        "Stop": f"{stop} (keeps the data)",
    }
