"""Where nodes differ in users, functions, persistence, eviction, databases, stemmers, or what they share.

Some differences are usual, and are not reported:

- A witness has no data, so only its users count.
- A replica gets its functions from its primary.
- A replica that never takes over may store and evict as it likes.
- A replica may keep an AOF or snapshots in place of its primary.
- Shards may have different amounts of memory, as long as all or none have a limit.
- Stemmers do not matter without a search index.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from shoal.cli.console.output import Json, text_of
from shoal.cli.console.wording import count
from shoal.cli.network.client import Client
from shoal.cli.settings.directives import PERSISTENCE, SHARING, meaning, shown
from shoal.cli.settings.reading import Settings, read_all, read_catalog
from shoal.cli.settings.users import Catalog, User
from shoal.cli.topology.views import LiveNode

_NODES_NAMED = 3
_WHOLE = "cluster-whole-databases"
_CONFIG_REMEDY = "Send the same CONFIG SET to all nodes, and {saving}."
_REMEDIES = {
    "users": "See ACL GETUSER. Send the same ACL SETUSER or ACL DELUSER to all nodes, and {saving}.",
    "functions": "Send the same FUNCTION LOAD REPLACE or FUNCTION DELETE to all primaries.",
    "databases": (
        "Restart the nodes with the same value. A database moves and replicates only to a node that has it."
    ),
    "stemmers": "Install the same release on all nodes, and restart them. Searches can miss documents.",
    "sharing": (
        f"Only nodes with {SHARING} yes get the shared users, functions and directives. Turn it on where the"
        " server has it. Redis and Valkey need each change themselves."
    ),
}
_SHARED_REMEDIES = {
    "users": "See ACL GETUSER. Send ACL SETUSER with only the name to a node that is right, or ACL DELUSER.",
    "functions": "Send FUNCTION LOAD REPLACE or FUNCTION DELETE to a primary.",
    "eviction": "Send CLUSTER CONFIG-SET to any node.",
}
"""For a cluster in which all nodes share their state."""


@dataclass(frozen=True, slots=True)
class Variant:
    description: str
    nodes: Sequence[LiveNode]

    def __str__(self) -> str:
        names = ", ".join(str(node.address) for node in self.nodes[:_NODES_NAMED])
        others = len(self.nodes) - _NODES_NAMED
        more = f" and {count(others, 'other node')}" if others > 0 else ""
        return f"{self.description} on {names}{more}"


@dataclass(frozen=True, slots=True)
class Difference:
    kind: str
    subject: str
    variants: Sequence[Variant]
    """The most common comes first."""
    all_share: bool = False
    saving: str = ""
    """How to make the change outlast a restart."""

    def __str__(self) -> str:
        return f"{self.summary[:-1]}: {'; '.join(map(str, self.variants))}. {self.advice}"

    @property
    def summary(self) -> str:
        return f"The nodes differ in {self.subject}."

    @property
    def advice(self) -> str:
        remedies = _REMEDIES | _SHARED_REMEDIES if self.all_share else _REMEDIES
        return remedies.get(self.kind, _CONFIG_REMEDY).format(saving=self.saving)

    def describe(self) -> Json:
        variants: list[Json] = [
            {"value": each.description, "nodes": [str(node.address) for node in each.nodes]}
            for each in self.variants
        ]
        return {"kind": self.kind, "subject": self.subject, "variants": variants, "advice": self.advice}


@dataclass(frozen=True, slots=True)
class Comparison:
    """The settings of several nodes, by ID, and where they differ."""

    nodes: Sequence[LiveNode]
    settings: Mapping[str, Settings]
    catalog: Catalog

    @property
    def refusals(self) -> dict[str, str]:
        """For each thing that some node did not tell, one reason."""
        return {subject: text for each in self.settings.values() for subject, text in each.refusals.items()}

    def differences(self) -> list[Difference]:
        found = (
            *self._sharing(),
            *self._users(),
            *self._functions(),
            *self._persistence(),
            *self._eviction(),
            *self._databases(),
            *self._stemmers(),
        )
        all_share = all(self._has_on(node.id, SHARING) for node in self.nodes)
        differing = (each for each in found if len(each.variants) > 1)
        return [replace(each, all_share=all_share, saving=self._saving(each.kind)) for each in differing]

    def _saving(self, kind: str) -> str:
        """Say how to save a change. A command is named only if each node has the file that it writes."""
        nodes = self.settings.values()
        in_acl_file = [kind == "users" and bool(each.value("aclfile")) for each in nodes]
        if all(in_acl_file):
            return "then ACL SAVE"
        if not any(in_acl_file) and all(each.has_config_file for each in nodes):
            # A node does not start if a user is defined twice (see saving.py).
            caveat = ", unless a user comes from an option or an included file" if kind == "users" else ""
            return f"then CONFIG REWRITE{caveat}"
        return "put the change into the options or files that each node starts with"

    def _sharing(self) -> Iterator[Difference]:
        """Compare `cluster-shared-state`, if any node has it on."""
        known = [node for node in self.nodes if self.settings[node.id].directives]
        if any(self._has_on(node.id, SHARING) for node in known):
            yield self._availability("sharing", SHARING, known)

    def _users(self) -> Iterator[Difference]:
        known = [(node, users) for node in self.nodes if (users := self.settings[node.id].users) is not None]
        for name in sorted({name for _, users in known for name in users}):
            values = [(node, self._meaning(users.get(name))) for node, users in known]
            yield Difference("users", f"the user {text_of(name)}", _numbered(values))

    def _meaning(self, user: User | None) -> Hashable:
        return None if user is None else user.meaning(self.catalog)

    def _functions(self) -> Iterator[Difference]:
        primaries = [(node, self.settings[node.id].functions) for node in self.nodes if node.is_primary]
        known = [(node, libraries) for node, libraries in primaries if libraries is not None]
        for name in sorted({name for _, libraries in known for name in libraries}):
            values = [(node, libraries.get(name)) for node, libraries in known]
            yield Difference("functions", f"the function library {text_of(name)}", _numbered(values))

    def _persistence(self) -> Iterator[Difference]:
        """Compare the persistence of the primaries, and of the replicas whose primary uses that kind."""
        for name in PERSISTENCE:
            switch = "save" if name == "save" else "appendonly"
            nodes = [
                node
                for node in self._writers()
                if node.is_primary or self._has_on(node.entry.primary_id, switch)
                if name != "appendfsync" or self._has_on(node.id, switch)
            ]
            yield self._directive("persistence", name, nodes)

    def _eviction(self) -> Iterator[Difference]:
        """Compare the eviction policy, and `maxmemory`: within each shard if all nodes have a limit."""
        writers = self._writers()
        limited = [node for node in writers if self._has_on(node.id, "maxmemory")]
        shards: dict[str, list[LiveNode]] = {}
        for node in writers:
            shards.setdefault(node.entry.primary_id or node.id, []).append(node)
        all_have_limit = len(limited) == len(writers)
        must_match = list(shards.values()) if all_have_limit else [writers]
        for nodes in must_match:
            yield self._directive("eviction", "maxmemory", nodes)
        yield self._directive("eviction", "maxmemory-policy", writers)

    def _databases(self) -> Iterator[Difference]:
        known = [node for node in self.nodes if not node.is_witness and self.settings[node.id].directives]
        if any(self._has_on(node.id, _WHOLE) for node in known):
            yield self._availability("databases", _WHOLE, known)
            yield self._availability("databases", "cluster-databases", known)
        elif any(node.has_single_shard_directive for node in known):
            yield self._availability("databases", "cluster-databases", known)

    def _stemmers(self) -> Iterator[Difference]:
        """Compare the releases of Snowball, which may stem a word differently, if there is an index."""

        def release(node: LiveNode) -> str:
            return self.settings[node.id].stemmer or ""

        def snowball(node: LiveNode) -> str:
            return ".".join(release(node).split(".")[:2])  # the rest counts a package's own fixes

        if any(each.has_indexes for each in self.settings.values()):
            stemming = [node for node in self.nodes if release(node) and not node.is_witness]
            groups = _grouped(stemming, snowball)
            yield Difference("stemmers", "PyStemmer", [Variant(release(group[0]), group) for group in groups])

    def _availability(self, kind: str, name: str, nodes: Sequence[LiveNode]) -> Difference:
        """Group the nodes by their state of a directive that some servers lack."""

        def state(node: LiveNode) -> str:
            value = self.settings[node.id].value(name)
            return shown(value) if value else "not available"

        return Difference(kind, name, [Variant(state(group[0]), group) for group in _grouped(nodes, state)])

    def _writers(self) -> list[LiveNode]:
        """The nodes that accept writes now, or after a failover."""

        def may_take_over(own: Settings) -> bool:
            return (
                own.value("cluster-replica-no-failover") != b"yes" and own.value("replica-priority") != b"0"
            )

        return [
            node
            for node in self.nodes
            if not node.is_witness and self.settings[node.id].directives
            if node.is_primary or may_take_over(self.settings[node.id])
        ]

    def _has_on(self, node_id: str | None, directive: str) -> bool:
        settings = self.settings.get(node_id or "")
        return settings is not None and settings.value(directive) not in (b"", b"0", b"no")

    def _directive(self, kind: str, name: str, nodes: Sequence[LiveNode]) -> Difference:
        def value(node: LiveNode) -> bytes:
            return self.settings[node.id].value(name)

        groups = _grouped(nodes, lambda node: meaning(name, value(node)))
        return Difference(kind, name, [Variant(shown(value(group[0])), group) for group in groups])


async def compare(nodes: Sequence[LiveNode], links: Mapping[str, Client]) -> Comparison:
    """Read the settings of these nodes for comparison. `links` is keyed by node ID."""
    settings = await read_all(links)
    return Comparison(nodes, settings, await read_catalog(links.values(), settings.values()))


def _grouped(nodes: Sequence[LiveNode], key: Callable[[LiveNode], Hashable]) -> list[list[LiveNode]]:
    groups: dict[Hashable, list[LiveNode]] = {}
    for node in nodes:
        groups.setdefault(key(node), []).append(node)
    return sorted(groups.values(), key=len, reverse=True)


def _numbered(values: Sequence[tuple[LiveNode, Hashable]]) -> list[Variant]:
    """Group nodes by a value that is too secret or long to print, and number the variants.

    None means that the node lacks it.
    """
    by_id = {node.id: value for node, value in values}
    groups = _grouped([node for node, _ in values], lambda node: by_id[node.id])
    present = [group for group in groups if by_id[group[0].id] is not None]

    def description(group: list[LiveNode]) -> str:
        if group not in present:
            return "missing"
        return "present" if len(present) == 1 else f"version {present.index(group) + 1}"

    return [Variant(description(group), group) for group in groups]
