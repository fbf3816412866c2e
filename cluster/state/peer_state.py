"""What each protocol knows of one node. `Node` holds these records.

Any module may read a record. Only the *writer* that its docstring names changes it, apart from the record's
own methods. saved.py builds the first values from nodes.conf.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import field

from shoal.cluster.bus.messages import Header
from shoal.cluster.bus.versions import Version
from shoal.cluster.state.former_addresses import FormerAddress
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class Connection:
    """Our attempts to connect to a node, and what they have shown about its address and its process.

    Writer: membership/links.py.
    Invariants: `refused_ms` is set only if `was_connected`. `first_exit_ms` is set exactly if there are
    `exits`, and `refused_ms` and `returned_ms` only then. `resolved_ip` and `resolved_ms` are set together.
    `former_address` is set only while the node has `noaddr`.
    """

    inbound_link: int = 0
    """The ID of the newest link that it has opened to us. It may be closed, and no link has the ID 0."""
    dialed_ms: int | None = None
    """When we last tried to connect."""
    was_connected: bool = False
    """Whether our link to its current address has ever been up."""
    meet: bool = False
    """Redis's flag: whether our next link to it starts with MEET instead of PING."""

    refused_ms: int | None = None
    """The first refused connection since its last PONG, which shows that its process has exited."""
    exits: int = 0
    """How often it has exited in a row, with only short runs in between."""
    first_exit_ms: int | None = None
    returned_ms: int | None = None
    """The node's first PONG after an exit, the last time that it came back."""

    resolved_ip: str | None = None
    """The address that we last took from a lookup of its hostname."""
    resolved_ms: int | None = None
    former_address: FormerAddress | None = None
    """In a single shard: where to invite its replacement (see vacancies.py)."""
    taken_by: str | None = None
    """The ID of a new node that answers at its former address."""

    @property
    def is_refused(self) -> bool:
        """Whether the node has refused a connection, and sent no PONG since."""
        return self.refused_ms is not None


@dataclass(slots=True)
class Contact:
    """The packets that we have exchanged with a node. A time of 0 means never, as in CLUSTER NODES.

    Writer: membership/contact.py.
    Invariants: `version` is that of `header`. `knows_us`, `extensions_supported` and `has_our_extensions`
    are never reset, and we send extensions only to a node that supports them.
    """

    ping_sent_ms: int = 0
    """Since when we have been waiting for a PONG, or for a link to ping it on. 0 if we are not."""
    pong_received_ms: int = 0
    """The node's last PONG, to us or to a node that has gossiped about it."""
    answered_ping_ms: int = 0
    """When we sent the latest ping that it has answered. It has read all that we sent before on that link."""
    data_received_ms: int = 0
    """The node's last packet with a full header, on any link."""
    meet_sent_ms: int = 0
    """When we last sent it MEET."""
    knows_us: bool = False
    """Whether it has shown that we are in its view. Until then we repeat MEET."""
    header: Header | None = None
    """Its last header, from which `Node` reads what it supports."""
    version: Version = Version.UNKNOWN
    """A copy, because several rules check the versions of all nodes."""
    extensions_supported: bool = False
    """Whether any of its headers has said that it accepts ping extensions."""
    has_our_extensions: bool = False
    """Whether we have sent it any."""


@dataclass(slots=True)
class Failure:
    """The evidence for and against a node's failure. The verdict is in `Node.pfail` and `Node.fail`.

    Writer: membership/failure_detection.py.
    Invariants: only a failing node is in its restart grace. Each of the `reports` is from a known node.
    """

    reports: dict[str, int] = field(default_factory=dict)
    """When each voter last reported it as failing, by the voter's ID."""
    awaited_reports: set[str] = field(default_factory=set)
    """The IDs of failed nodes that this peer only suspects. Our next gossip to it reports them."""
    failed_at_ms: int | None = None
    """When we last marked it FAIL. None if the flag is from nodes.conf."""
    is_in_restart_grace: bool = False
    """Whether it is failing only because it has exited, and the node timeout has yet to pass."""
    has_lost_primary: bool = False
    """Whether this replica reports its primary as failing, so that its offset is final."""
    is_self_declared: bool = False
    """Set from its FAIL about itself, after a restart with no or old data, until its next PONG."""
    down_alone_since_ms: int | None = None
    """Since when its headers have reported the cluster as down while we saw it up."""
    resumed_ms: int | None = None
    """When we first heard of its latest restart from a clean stop."""

    def keep_reports_of(self, reporters: Container[str]) -> None:
        """Drop the reports of all other nodes."""
        if self.reports:
            self.reports = {voter: at_ms for voter, at_ms in self.reports.items() if voter in reporters}

    def take_awaited_reports(self) -> set[str]:
        """Return `awaited_reports`, and reset it."""
        awaited = self.awaited_reports
        self.awaited_reports = set()
        return awaited


@dataclass(slots=True)
class DataAge:
    """How much of its primary's life a replica has missed.

    Writer: health/data_age.py.
    Invariant: `missed_ms` only grows, until the node is in sync or has no primary. That resets it.
    """

    is_outdated: bool = False
    """Whether it has missed too much to take over. nodes.conf stores this."""
    missed_ms: int = 0
    """How long it has been out of sync while its primary worked."""
    reports_sync: bool = False
    """Whether its last ping said that it is in sync, or came from a server that cannot say."""


@dataclass(slots=True)
class Claims:
    """When a node has claimed and dropped slots, which tells its late packets from its current ones.

    Writer: slot_owners/claim_order.py.
    Invariants: `link_id` is set only with `latest_ms`. `has_old_files` refers to `doubted_epoch`, and is
    reset whenever that changes.
    """

    latest_ms: int | None = None
    """When it last claimed slots that were new to us. Older packets must not take them away again."""
    link_id: int | None = None
    """The link that carried that claim. None if the node itself did not send it."""
    epoch: int = 0
    """The greatest config epoch of such a claim."""
    dropped_ms: int | None = None
    """When it last stopped claiming a slot that we have assigned to it."""
    doubted_epoch: int | None = None
    """The node's config epoch while it seems to run on an older nodes.conf (see old_files.py)."""
    has_old_files: bool = False
    """Whether that is certain, and not just a late packet."""


@dataclass(frozen=True, slots=True)
class Vote:
    """Our last vote to replace a primary.

    Writer: failover/voting.py.
    Invariant: `epoch` is at most the view's `last_vote_epoch`, unless CLUSTER RESET has cleared that.
    """

    candidate: str
    """The ID of the replica that got it."""
    epoch: int
    granted_ms: int
