"""The messages of the cluster bus, one frozen dataclass each.

The state machine sees only these values; wire.py converts them to and from `RCmb` packets. Names follow the
Redis Cluster specification, with "primary" for "master".

Headers, gossip entries and extensions are named tuples, which are several times faster to build.
"""

from __future__ import annotations

from enum import IntEnum, IntFlag
from functools import cache, lru_cache
from typing import NamedTuple

from shoal.cluster.bus.versions import Version, version_of
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress
from shoal.support.lazy_dataclasses import dataclass


class MessageType(IntEnum):
    """The `type` field of a packet."""

    PING = 0
    PONG = 1
    MEET = 2
    FAIL = 3
    PUBLISH = 4
    FAILOVER_AUTH_REQUEST = 5
    FAILOVER_AUTH_ACK = 6
    UPDATE = 7
    MFSTART = 8
    MODULE = 9
    PUBLISHSHARD = 10


class _Flags(IntFlag):
    """Flags with a faster `in`. Each packet is tested for a dozen, and few combinations occur."""

    __contains__ = lru_cache(1024)(IntFlag.__contains__)


class NodeFlag(_Flags):
    """The 16 bits of node flags in headers and gossip. Unknown bits are ignored."""

    NONE = 0
    PRIMARY = 1
    REPLICA = 2
    PFAIL = 4
    FAIL = 8
    MYSELF = 16
    HANDSHAKE = 32
    NOADDR = 64
    MEET = 128
    MIGRATE_TO = 256
    NOFAILOVER = 512
    EXTENSIONS_SUPPORTED = 1024
    LIGHT_HEADER_PUBLISH = 2048
    LIGHT_HEADER_MODULE = 4096


FAILING = NodeFlag.PFAIL | NodeFlag.FAIL
_FAILING_BITS = int(FAILING)


@cache
def node_flags(bits: int) -> NodeFlag:
    """A faster `NodeFlag(bits)`."""
    return NodeFlag(bits)


class MessageFlag(_Flags):
    """The `mflags` of a header. The low byte is the first, and other servers use only that."""

    NONE = 0
    PAUSED = 1
    FORCE_ACK = 2
    EXT_DATA = 4
    RECENT = 32
    """Shoal's own: the sender's primary link is up. In a request for votes: skip the data age check."""
    TRACKS_DATA_AGE = 64
    """Shoal's own, in every header: the sender is a Shoal node (see versions.py)."""
    REPLACE_EARLY = 128
    """Shoal's own: if the sender exits as a primary, nothing is gained by waiting for its restart."""
    EXPORTING = 256
    """Shoal's own, in pings: the sender is handing slots to the receiver (see outdated_handoffs.py)."""
    NOT_EXPORTING = 512
    """Shoal's own, in pings: the sender is handing no slots to the receiver's shard."""
    IMPORTING = 1024
    """Shoal's own, in pings: the sender is taking slots from the receiver's shard."""
    EXPORT_IN_DOUBT = 2048
    """Shoal's own, in pings: replaces EXPORTING while the sender or the receiver may have a successor."""
    PROVES_LINKS = 4096
    """Shoal's own: the sender proves `cluster-secret` on the client port too. Only 0.7 reads it."""
    RESUMED = 16384
    """Shoal's own: this primary has restarted with the dataset of a clean stop, and does not serve yet."""
    REPEATED = 524288
    """Shoal's own, in a FAIL: a candidate repeats this, and its flag may be of any age."""
    VOLATILE = 2097152
    """Shoal's own: the sender has no data files, so it would restart empty (see volatile_nodes.py)."""
    # A node of 0.7 reads 8192 and 65536, so they must get no other meaning.


class Header(NamedTuple):
    """The sender's state, at the start of every full packet.

    `slots` is the 2,048-byte bitmap; a replica sends its primary's. `ip` is empty unless the sender announces
    an address, which then overrides the source address of its connection.
    """

    sender: str
    current_epoch: int
    config_epoch: int
    replication_offset: int
    slots: bytes
    replica_of: str | None
    ip: str
    port: int
    bus_port: int
    secondary_port: int
    flags: NodeFlag
    cluster_ok: bool
    message_flags: MessageFlag = MessageFlag.EXT_DATA
    version_number: int = 0
    """0 from other servers, and from unsupported releases."""

    @property
    def version(self) -> Version:
        """The sender's protocol version."""
        return version_of(self.version_number, MessageFlag.TRACKS_DATA_AGE in self.message_flags)


class GossipEntry(NamedTuple):
    """The sender's view of another node. Times are Unix seconds, as on the wire."""

    node: str
    ping_sent: int
    pong_received: int
    ip: str
    port: int
    bus_port: int
    flags: NodeFlag
    secondary_port: int = 0

    @property
    def is_failing(self) -> bool:
        return bool(int(self.flags) & _FAILING_BITS)  # `&` on the enum itself is three Python calls


@dataclass(frozen=True, slots=True)
class ForgottenNode:
    """CLUSTER FORGET spread by gossip: remove this node and ignore it for `ttl_seconds`."""

    node: str
    ttl_seconds: int


class Extensions(NamedTuple):
    """Optional parts of a PING, PONG or MEET. `None` means absent, which for a hostname means "clear it"."""

    hostname: str | None = None
    human_name: str | None = None
    shard_id: str | None = None
    forgotten: tuple[ForgottenNode, ...] = ()
    zone: str | None = None
    client_address: ClientAddress = NO_CLIENT_ADDRESS


NO_EXTENSIONS = Extensions()


class PongTimes(NamedTuple):
    """Shoal's own extension: the last PONG of every member (see pong_times.py)."""

    roster: int
    """A digest of the members' IDs."""
    times: tuple[int, ...]
    """In the order of those IDs, in tenths of a second of Unix time. 0 means none."""


@dataclass(frozen=True, slots=True)
class Ping:
    """PING, PONG and MEET share one shape; `kind` tells them apart."""

    kind: MessageType
    header: Header
    gossip: tuple[GossipEntry, ...] = ()
    extensions: Extensions = NO_EXTENSIONS
    pong_times: PongTimes | None = None


@dataclass(frozen=True, slots=True)
class Fail:
    """A majority of the voters cannot reach `node`."""

    header: Header
    node: str


@dataclass(frozen=True, slots=True)
class Publish:
    """Pub/Sub messages for all nodes, or for one shard if `sharded`. Each is a packet of its own.

    `header` is None for Valkey's light header, which has no sender id.
    """

    header: Header | None
    messages: list[tuple[bytes, bytes]]
    """The channel and the payload of each."""
    sharded: bool = False


def is_light_publish(message: Message) -> bool:
    """Whether this is a Pub/Sub message with a light header.

    Such a message says nothing about the cluster. So it triggers no rule.
    """
    return type(message) is Publish and message.header is None


@dataclass(frozen=True, slots=True)
class FailoverAuthRequest:
    """A replica asks for a vote; the header carries its failed primary's slots and config epoch."""

    header: Header


@dataclass(frozen=True, slots=True)
class FailoverAuthAck:
    """A vote, valid for the epoch in the header."""

    header: Header


@dataclass(frozen=True, slots=True)
class Update:
    """A correction of an outdated claim: `node` owns `slots` with this config epoch."""

    header: Header
    config_epoch: int
    node: str
    slots: bytes


@dataclass(frozen=True, slots=True)
class ManualFailoverStart:
    """MFSTART: a replica asks its primary to pause writes for a manual failover."""

    header: Header


@dataclass(frozen=True, slots=True)
class Module:
    """A message between instances of a Redis module. Shoal ignores all but its own.

    `module` is derived from the module's name, and the module defines `kind`. `header` is None for Valkey's
    light header.
    """

    header: Header | None
    module: int
    kind: int
    payload: bytes


@dataclass(frozen=True, slots=True)
class Unknown:
    """A well-framed packet of a type this version does not know. Counted and ignored."""

    header: Header | None
    type: int


Message = (
    Ping
    | Fail
    | Publish
    | FailoverAuthRequest
    | FailoverAuthAck
    | Update
    | ManualFailoverStart
    | Module
    | Unknown
)
