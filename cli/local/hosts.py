"""The address of local nodes: which one they listen on, which one they announce, and how it changes."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import ip_address
from pathlib import Path

from shoal.cli.atomic_files import replace_file
from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.directives import effective_values, given_values
from shoal.cli.local.membership import Membership
from shoal.cli.local.settings import change_settings
from shoal.cli.local.state import SETTINGS_FILE, LocalCluster, node_directory, writing_to
from shoal.cli.local.storage import Storage
from shoal.cli.network.addresses import LOCAL_HOST, Address, is_ip, is_wildcard
from shoal.cli.network.client import Credentials

ANNOUNCE = "cluster-announce-ip"
_LOOPBACK = (LOCAL_HOST, "::1")
_ELSEWHERE = {socket.AF_INET: "198.51.100.1", socket.AF_INET6: "2001:db8::1"}
"""These are reserved for documentation, so only the default route leads to them."""
_SAVED_ADDRESS = re.compile(rb"(?m)^(\w{40}) [^@\s]+(:\d+@)")


def family_of(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


@dataclass(frozen=True, slots=True)
class RemoteAccess:
    """The user's settings that decide whether and where other machines reach the nodes."""

    announced: str
    is_open: bool
    """Whether protected mode is sure to admit connections to an address other than loopback."""

    @classmethod
    def of(
        cls, cluster: LocalCluster, node_dir: Path, directives: Sequence[str], folder: str, login: Credentials
    ) -> RemoteAccess:
        """Read `cluster-announce-ip`, the password and protected mode as the node in `node_dir` gets them."""
        values = effective_values(node_dir, directives, folder)
        if values.get(ANNOUNCE) == cluster.host:  # CONFIG REWRITE may have saved the tool's own
            values[ANNOUNCE] = given_values(node_dir, directives, folder).get(ANNOUNCE, "")
        has_password = values.get("requirepass") or (login.password and login.user in (None, "default"))
        is_off = values.get("protected-mode", "").lower() == "no"
        return cls(values.get(ANNOUNCE, ""), bool(has_password or is_off))


def choose_host(cluster: LocalCluster, asked: str | None, access: RemoteAccess) -> LocalCluster:
    """Return `cluster` at the address of its next start.

    No client can be sent to a wildcard, so the nodes of a cluster then get an address of this machine. They
    and the tool connect to it too, so it is loopback if protected mode would refuse them.
    """
    listens = asked or cluster.listens_on
    if cluster.formed and listens == cluster.host and not cluster.bind:
        return cluster  # this includes a wildcard that an earlier release recorded
    if not is_wildcard(listens):
        return replace(cluster, host=listens, bind="")
    host = ""
    if access.is_open and not cluster.standalone:
        given = access.announced
        host = _first_reachable(listens, [given]) if given else _external_address(listens, cluster.host)
    return replace(cluster, host=host or ("::1" if ":" in listens else LOCAL_HOST), bind=listens)


def _external_address(wildcard: str, preferred: str = "") -> str:
    """An address at which other machines can reach this one, or an empty string."""

    def candidates() -> Iterator[str]:
        yield preferred
        family = family_of(wildcard)
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((_ELSEWHERE[family], 9))  # this looks up the route, and sends nothing
            yield probe.getsockname()[0]
        with suppress(OSError, UnicodeError):
            yield from (str(each[4][0]) for each in socket.getaddrinfo(socket.gethostname(), None, family))

    return _first_reachable(wildcard, candidates())


def _first_reachable(wildcard: str, candidates: Iterable[str]) -> str:
    """Return the first candidate that is an address of this machine, but not loopback or a wildcard."""
    for host in filter(is_ip, candidates):
        if not (ip_address(host).is_loopback or is_wildcard(host)):
            with suppress(OSError), socket.socket(family_of(wildcard)) as probe:
                probe.bind((host, 0))
                return host
    return ""


def announcement(cluster: LocalCluster, values: Mapping[str, str]) -> dict[str, str]:
    """Return `cluster-announce-ip` for nodes on a non-loopback address, unless the user has set it.

    Without it, nodes take the source address of a peer's connection for the one that it listens on.
    """
    is_plain = is_ip(cluster.host) and "%" not in cluster.host and not is_wildcard(cluster.host)
    if cluster.standalone or not is_plain or cluster.host in _LOOPBACK or values.get(ANNOUNCE):
        return {}
    return {ANNOUNCE: cluster.host}


def move_nodes(directory: Path, old: LocalCluster, host: str, announced: str, members: Membership) -> None:
    """Write the new address into the files of the stopped nodes, so that they find each other at once."""
    if announced == old.host:
        raise CliError(f"the nodes would still announce {announced}; add -- --{ANNOUNCE} NEW-ADDRESS")
    ip = announced if is_ip(announced) else socket.getaddrinfo(host, None, family_of(host))[0][4][0]
    ids = {each.encode() for each in members.listed_ids.values()}

    def moved(line: re.Match[bytes]) -> bytes:
        return b"%b %b%b" % (line[1], str(ip).encode(), line[2]) if line[1] in ids else line[0]

    with writing_to(directory):
        for port in members.ids:
            node_dir = node_directory(directory, port)
            nodes_file = Storage.of(node_dir, old.directives).nodes_file
            replace_file(nodes_file, _SAVED_ADDRESS.sub(moved, nodes_file.read_bytes()))
            if effective_values(node_dir, ()).get(ANNOUNCE) == old.host:  # CONFIG REWRITE has saved it
                change_settings(node_dir / SETTINGS_FILE, {ANNOUNCE: '""'})


def protected_mode_error(cluster: LocalCluster) -> CliError:
    """Build the error for nodes whose protected mode answers the tool with DENIED."""
    return CliError(
        f"without a password, protected mode refuses every client of {cluster.host}; "
        f"{_how_to_open(cluster)}, or choose --host {LOCAL_HOST}"
    )


def _how_to_open(cluster: LocalCluster) -> str:
    lasting = " -- --requirepass PASSWORD --masterauth PASSWORD" if cluster.formed else ""
    return f"start with -a PASSWORD{lasting}, or on a trusted network with -- --protected-mode no"


def explain_wildcard(cluster: LocalCluster, access: RemoteAccess, printer: Printer) -> None:
    """Say whether and how other machines reach nodes that listen on all addresses."""
    if not is_wildcard(cluster.listens_on):
        return
    announced = access.announced
    if not access.is_open:
        printer.warning(
            "While the default user has no password, protected mode refuses other machines"
            f"{'' if cluster.standalone or announced else ', and the nodes announce a loopback address'}. "
            f"To let them in, {_how_to_open(replace(cluster, formed=True))}."
        )
    elif cluster.standalone:
        if host := _external_address(cluster.listens_on):
            printer.line(f"Other machines reach the server at {Address(host, cluster.ports[0])}.")
    elif announced or (cluster.bind and cluster.host not in _LOOPBACK):
        printer.line(f"The nodes announce {announced or cluster.host}. -- --{ANNOUNCE} ADDRESS changes that.")
    else:
        printer.warning(
            "The nodes announce a loopback address, which other machines cannot reach. "
            f"Start them with -- --{ANNOUNCE} ADDRESS."
        )
