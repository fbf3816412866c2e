"""What the tool checks and says about a cluster of one shard that serves plain clients. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.topology.views import LiveNode, Topology

DIRECTIVES = {"cluster-single-shard": "yes", "cluster-replicas-vote": "yes", "cluster-databases": "16"}
"""What every node of a new single shard gets. Redis has 16 databases."""
SAFE_NODES = 3
TWO_NODES = (
    "With two nodes, automatic failover is not safe, so there is none: a replica cannot tell a dead primary "
    "from a cut network, and both would accept writes. Add a second replica, or a witness."
)
DURABLE_WITNESS = (
    "In durable mode, a write needs two nodes with data. A witness has none, so clients wait while the "
    "primary or its replica is down. Use a second replica instead."
)
_COMMANDS_NAMED = 5


def require_directives(nodes: Sequence[LiveNode]) -> None:
    """Raise CliError unless these nodes can be members of one single shard."""
    needs_votes = len(nodes) >= SAFE_NODES or any("cluster_voting" in node.cluster_info for node in nodes)
    for node in nodes:
        if not node.has_single_shard_directive:
            raise CliError(f"{node.address} needs cluster-single-shard yes; restart it with that directive")
        if needs_votes and "cluster_voting" not in node.cluster_info:
            raise CliError(f"{node.address} needs cluster-replicas-vote yes; restart it with that directive")
    first, *others = nodes
    for node in others:
        has_data = not (node.is_witness or first.is_witness)
        if node.sentinel_name != first.sentinel_name or (has_data and node.databases != first.databases):
            raise CliError(
                f"{node.address} and {first.address} differ in cluster-databases or cluster-sentinel-name; "
                "give all nodes the same values"
            )


def growth_facts(view: Topology) -> list[str]:
    """Say whether the application's commands and databases would work with a second shard."""
    calls: Counter[str] = Counter()
    for node in view.nodes:
        for pair in node.cluster_info.get("cluster_cross_slot_calls", "").split(","):
            name, _, number = pair.partition("=")
            if number.isdecimal() and len(number) <= 20:
                calls[name.upper()] += int(number)
    since = "since the nodes started or reset their statistics"
    if calls:
        named = ", ".join(f"{name} {number}" for name, number in calls.most_common(_COMMANDS_NAMED))
        facts = [
            f"{count(calls.total(), 'command')} used keys of several slots {since}: {named}. "
            "With a second shard, they get CROSSSLOT."
        ]
    else:
        facts = [f"No command has used keys of several slots {since}."]
    if view.whole_databases:
        facts.append("On a plain port, each database above 0 stays on one shard, and works as before.")
    elif used := _other_databases(view):
        facts.append(f"No slot can move while there are keys in {used}. Several shards have only database 0.")
    return facts


def warn_of_growth(view: Topology, printer: Printer) -> None:
    working = "cluster clients and plain ports" if view.whole_databases else "cluster clients"
    printer.warning(
        f"This is a single shard. Once a slot moves to a second one, only {working} work: "
        "Sentinel clients find no primary, and the keys of a command must be in one slot."
    )
    for fact in growth_facts(view):
        printer.line(f"   {fact}")


def check_may_split(view: Topology, printer: Printer) -> bool:
    """Warn if moving slots would split a single shard, and return whether it would.

    Raises CliError if that would strand keys in databases above 0.
    """
    if view.single_shard is None:
        return False
    if not view.whole_databases and (used := _other_databases(view)):
        raise CliError(f"slots cannot move while there are keys in {used}; move them to database 0 first")
    warn_of_growth(view, printer)
    return True


def _other_databases(view: Topology) -> str:
    return ", ".join(f"db{number}" for node in view.primaries for number in node.other_databases)
