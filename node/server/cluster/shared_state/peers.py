"""Anti-entropy for the table of shared users, libraries and directives, over the client ports.

An *exchange* is one SHARED-SYNC. It carries our digest, and the entries that we know the peer lacks. If the
digests still differ, the reply has all of the peer's entries. We adopt the newer ones, and so learn which
to send next. A node goes on until it has seen that each peer holds all its entries. A quiet cluster sends
nothing: only a restart loses entries, and a node that starts asks all others.

A *round* asks all peers at once. An answer counts for the rounds that began before its request left, and
only if both nodes agree on who votes. Otherwise a new node that knows one voter would take it for a majority.
But a new node never hears of the slots of a dead primary. So it may count by a peer's longer list of voters.

The voters are the nodes that elect replicas. During joint consensus, each of two groups needs a majority.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from itertools import accumulate
from typing import Any, NamedTuple

import hiredis

from shoal.cluster.effects import Level
from shoal.cluster.quorum import can_reconfigure, is_joint_majority
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.node.resp.replies import Reply
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.peer_links import (
    PeerLink,
    PeerLinks,
    printable,
    reply_timeout_ms,
)
from shoal.node.server.cluster.shard_queries.scatter_gather import address_of
from shoal.node.server.cluster.shared_state.entries import Entry, Key, decode
from shoal.node.server.cluster.shared_state.store import Store
from shoal.node.server.cluster.shared_state.users import SYNC, Login, own_login
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_login import DENIALS, DENIED
from shoal.support.error_texts import KnownError

IS_OFF = "ERR cluster-shared-state is off"
POLL_MS = 100
"""The least time between background exchanges, and the step of the backoff after a failure."""
QUIET_MS = 500
"""How long background exchanges leave a change to the node that made it, and an idle link stays open."""
MAX_RETRY_MS = 10_000
STRAGGLER_MS = 2000
"""How long a round waits for a working node that it does not need for a majority."""
ANY_VERSION = -1
"""A version of our table that is so old that every peer has it."""
TELL_ALL = b"?"
"""Sent in place of a digest, to also get the voters' ids and the unshared entries."""
Groups = Sequence[frozenset[str]]


class Request(NamedTuple):
    """A SHARED-SYNC in flight, with our round and the version of our table when it left."""

    round: int
    version: int
    sent_ms: int


class Peer:
    """What this node knows about the entries of another."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.link: PeerLink | None = None
        self.request: Request | None = None
        self.ended_round = 0
        """The round of the last request that has ended, also by an error or a timeout."""
        self.answered_round = 0
        """The round of the last request that the peer has answered."""
        self.ended_ms = 0
        self.retry_at_ms = 0
        self.failures = 0
        self.synced_version = ANY_VERSION
        """The peer has all entries of this version of our table, or greater ones."""
        self.missing_keys: set[Key] = set()
        self.voters_digest: bytes | None = None
        """A digest of the peer's voters. None if it takes no part, and so has nothing to tell."""
        self.voter_groups: Groups = ()
        """The peer's voters, if it has named them."""
        self.local_entries: list[Entry] | None = None
        """The peer's users and libraries that were never shared, while this node wants them."""
        self.login: Login | None = None
        self.problem = ""
        """Why the peer does not count as having saved our entries."""
        self.refuses = False
        """Whether only an operator can solve `problem`."""


class Peers:
    """Runs anti-entropy with the other nodes, and tracks whether a quorum has our entries."""

    def __init__(
        self,
        context: ServerContext,
        view: ClusterView,
        links: PeerLinks,
        store: Store,
        local_entries: Callable[[], list[Entry]],
    ) -> None:
        self._context = context
        self._view = view
        self._links = links
        self._store = store
        self._peers: dict[Node, Peer] = {}
        self._local_entries = local_entries
        self.wants_local = False
        """Whether this node is new, and has yet to copy the users and libraries that were never shared."""
        self._round = 0
        self._version = store.table.version
        self._background_sync_at_ms = 0

    @property
    def logins(self) -> set[Login]:
        """The logins that peers have reported using. No change may lock them out."""
        return {peer.login for peer in self._peers.values() if peer.login is not None}

    def take_local(self) -> list[list[Entry]]:
        """Return the unshared entries of each primary that has sent them, or else of each replica.

        Once there are any, stop asking for them.
        """
        offers = {
            node: peer.local_entries for node, peer in self._peers.items() if peer.local_entries is not None
        }
        chosen = [node for node in offers if node.owns_slots] or [node for node in offers if node.is_replica]
        if chosen:
            self.wants_local = False
            for peer in self._peers.values():
                peer.local_entries = None
        return [offers[node] for node in chosen]

    def _voter_groups(self) -> Groups:
        """Return the voter sets that each need a majority.

        They are ours, unless a peer in this round knows further voters which we cannot reach.
        """
        view = self._view
        own = view.voter_groups
        # If the primaries vote, an unassigned slot may belong to a voter that this node has not heard of.
        may_lack_voters = view.voters.is_primaries and view.assigned_bits != ALL_SLOTS
        if not may_lack_voters:
            return own
        for peer in self._peers.values():
            theirs = peer.voter_groups
            knows_more = len(theirs) == 1 and own[0] < theirs[0]
            if knows_more and self._is_heard(peer):
                further = map(view.nodes.get, theirs[0] - own[0])
                if not any(node and view.has_live_link(node) for node in further):
                    return theirs
        return own

    def _voters_digest(self) -> bytes:
        """Return a hash of the voters, by which two nodes check that they mean the same majority."""
        return sha256(_encode_groups(self._voter_groups())).digest()

    # --- rounds ------------------------------------------------------------------------------------

    def begin_round(self, changed: Iterable[Key] = ()) -> None:
        """Start a round that asks all peers at once, and sends them the `changed` entries."""
        self._round += 1
        for peer in self._peers.values():
            peer.retry_at_ms = 0
            peer.failures = 0
            peer.missing_keys.update(changed)

    def has_heard_majority(self) -> bool:
        """Whether this node has all entries that a majority had when the round began."""
        voters = self._voters_digest()
        return self._is_majority(lambda peer: self._is_heard(peer) and peer.voters_digest in (voters, None))

    def has_majority_saved(self, version: int) -> bool:
        """Whether a majority has answered in this round, and has saved this version of our table."""
        voters = self._voters_digest()
        return self._is_majority(
            lambda peer: self._has_saved(peer, version) and peer.voters_digest == voters,
            counts_myself=not self._store.save_error,
        )

    def have_groups_saved(self, groups: Groups, version: int) -> bool:
        """Whether, of each group, a majority has saved this version, or else all nodes that are not gone.

        A node is gone if it no longer votes, and is forgotten, is down, or answers that it saves nothing.
        """
        saved = {node.id for node, peer in self._peers.items() if self._has_saved(peer, version)}
        if not self._store.save_error:
            saved.add(self._view.myself.id)
        awaited = {
            node.id
            for node, peer in self._peers.items()
            if not (node.has_timed_out or node.noaddr or (self._is_heard(peer) and peer.problem))
        }
        gone = frozenset().union(*groups).difference(awaited, *self._voter_groups())
        return can_reconfigure(groups, saved, gone)

    def has_answered(self, node_id: bytes) -> bool:
        """Whether a node that shares its state has answered in the current round."""
        heard = (peer for peer in self._peers.values() if self._is_heard(peer) and peer.voters_digest)
        return any(peer.node.id.encode() == node_id for peer in heard)

    def may_get_majority(self) -> bool:
        """Whether a majority is still possible without the voters that fail or refuse."""
        refusing = {
            node for node, peer in self._peers.items() if peer.refuses and peer.ended_round == self._round
        }
        view = self._view
        if not view.size:
            return True  # no node has slots yet, so the voters are still to come
        return view.is_majority_where(lambda node: not (node.is_failing or node in refusing))

    def awaits_stragglers(self, version: int) -> bool:
        """Whether a working peer that lacks this version still has time to answer."""
        since_ms = self._context.keyspace.steady_ms - STRAGGLER_MS
        return any(
            peer.request is not None and peer.request.sent_ms > since_ms and not node.is_failing
            for node, peer in self._peers.items()
            if not self._has_saved(peer, version)
        )

    def describe_missing(self, version: int = ANY_VERSION) -> str:
        """Name a few of the nodes that have not saved this version, each with the reason."""
        voters = self._voters_digest()
        problems = []
        if self._store.save_error:
            problems.append(f"this node cannot save: {self._store.save_error}")
        for node, peer in self._peers.items():
            if not self._has_saved(peer, version):
                problems.append(f"{address_of(node)} {peer.problem or 'does not answer'}")
            elif peer.voters_digest != voters:
                problems.append(f"{address_of(node)} has other voters")
        return "; ".join(problems[:5]) if self._view.size else "the cluster has no slots"

    def _is_heard(self, peer: Peer) -> bool:
        """Whether the peer has answered a request of the current round."""
        return peer.answered_round == self._round

    def _has_saved(self, peer: Peer, version: int) -> bool:
        """Whether the peer has answered in this round, and has saved this version of our table."""
        return self._is_heard(peer) and peer.synced_version >= version and not peer.problem

    def _is_majority(self, counts: Callable[[Peer], bool], *, counts_myself: bool = True) -> bool:
        """Whether the peers for which `counts` holds are a majority of each group of voters."""
        ids = {node.id for node, peer in self._peers.items() if counts(peer)}
        if counts_myself:
            ids.add(self._view.myself.id)
        return is_joint_majority(self._voter_groups(), ids)

    # --- exchanges ---------------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        """Whether a peer may lack some of our entries, so that `advance` should run."""
        version = self._store.table.version
        peers = [self._peers.get(node) for node in self._view.others() if _is_worth_asking(node)]
        return any(peer is None or peer.synced_version < version for peer in peers)

    def advance(self, *, is_in_round: bool) -> int | None:
        """Read the replies, and send what is due. Returns the delay before the next call, or None.

        With `is_in_round`, a change or a catch-up is waiting. Each peer is then asked without the background
        delay, until its answer counts for the round.
        """
        self._follow_view()
        now_ms = self._context.keyspace.steady_ms
        for peer in self._peers.values():
            if peer.request is not None:
                self._read(peer, peer.request, now_ms)
            has_been_quiet = now_ms >= peer.ended_ms + QUIET_MS
            if peer.request is None and peer.link and (peer.link.error or has_been_quiet):
                self._disconnect(peer)
        if (version := self._store.table.version) != self._version:
            self._version = version
            self._background_sync_at_ms = now_ms + QUIET_MS
        voters = self._voters_digest()
        delays = []
        for node, peer in self._peers.items():
            counts_in_round = self._has_saved(peer, version) and peer.voters_digest == voters
            needs_exchange = peer.synced_version < version or (is_in_round and not counts_in_round)
            if needs_exchange and peer.request is None and _is_worth_asking(node):
                due_ms = peer.retry_at_ms
                if not (is_in_round or self._lacks_local(peer)):
                    due_ms = max(due_ms, self._background_sync_at_ms)
                if now_ms >= due_ms:
                    self._ask(peer, now_ms)
                    self._background_sync_at_ms = max(self._background_sync_at_ms, now_ms + POLL_MS)
                else:
                    delays.append(due_ms - now_ms)
            if peer.link is not None:
                delays.append(POLL_MS)
        return min(delays, default=None)

    def forget_all(self) -> None:
        """Close all links and forget what the peers have, after a reset or when sharing is turned off."""
        for peer in self._peers.values():
            self._disconnect(peer)
        self._peers.clear()

    def _follow_view(self) -> None:
        """Add and remove peers to match the cluster's membership."""
        for node in [node for node in self._peers if self._view.nodes.get(node.id) is not node]:
            self._disconnect(self._peers.pop(node))
        for node in self._view.others():
            if node not in self._peers and not node.handshake:
                self._peers[node] = Peer(node)

    def _lacks_local(self, peer: Peer) -> bool:
        """Whether we still want the peer's unshared entries. That is urgent: we may soon join a shard."""
        return self.wants_local and peer.local_entries is None

    def _disconnect(self, peer: Peer) -> None:
        if peer.link is not None:
            self._links.close(peer.link)
            peer.link = None

    def _ask(self, peer: Peer, now_ms: int) -> None:
        """Send SHARED-SYNC with our digest and the entries that the peer lacks."""
        assert peer.request is None
        if peer.link is None:
            # A refused login is no error: a node that lacks our user may let us in as its default user.
            peer.link = self._links.connect(peer.node)
        table = self._store.table
        peer.request = Request(self._round, table.version, now_ms)
        # Entries go only to a node that has shown that it takes part. Others quote them in their error.
        lacking = self._first_part(table.encode(sorted(peer.missing_keys))) if peer.voters_digest else ()
        ids = self._view.myself.id.encode(), peer.node.id.encode()
        lacks_groups = not peer.voter_groups and self._view.assigned_bits != ALL_SLOTS
        digest = TELL_ALL if lacks_groups or self._lacks_local(peer) else table.digest
        peer.link.send(encode_command((SYNC, *ids, digest, *lacking)))
        peer.missing_keys.clear()

    def _first_part(self, encoded: Sequence[bytes]) -> Sequence[bytes]:
        """Return as many entries as fit in one command, and at least one.

        The reply shows that the peer lacks the rest.
        """
        ends = list(accumulate(map(len, encoded)))
        return encoded[: max(1, bisect(ends, self._context.config.client_query_buffer_limit // 2))]

    def _read(self, peer: Peer, request: Request, now_ms: int) -> None:
        """End a pending request on a reply, error or timeout, and set the backoff for the next."""
        assert peer.link is not None
        replies = peer.link.input
        if replies:
            self._handle_reply(peer, request, replies.popleft())
        elif peer.link.error is not None:
            self._fail(peer, f"is unreachable: {peer.link.error}")
        elif now_ms > request.sent_ms + reply_timeout_ms(self._context):
            self._fail(peer, "does not answer")
        else:
            return
        peer.request = None
        peer.ended_round = request.round
        peer.ended_ms = now_ms
        if peer.problem or peer.voters_digest != self._voters_digest():
            peer.failures += 1
            peer.retry_at_ms = now_ms + min(POLL_MS * peer.failures, MAX_RETRY_MS)
        else:
            peer.failures = 0
            peer.retry_at_ms = 0

    def _handle_reply(self, peer: Peer, request: Request, reply: Any) -> None:
        """Merge the entries in a peer's reply, and note which of ours it lacks."""
        if isinstance(reply, hiredis.ReplyError):
            self._handle_error(peer, request, str(reply))
            return
        try:
            # See `answer`. `body` is None if the digests were equal, and `more` follows only TELL_ALL.
            voters, (user, password), save_error, body, *more = reply
            groups = _decode_groups(more[0]) if more else ()
            local = decode(more[1]) if more else None
            theirs = None if body is None else decode(body)
            login = Login(user, password)
            problem = save_error and f"cannot save: {printable(save_error)}"
        except (TypeError, ValueError, IndexError):
            self._fail(peer, "has sent an invalid answer")
            return
        peer.answered_round = request.round
        peer.synced_version = request.version
        peer.refuses = False
        if more or voters != peer.voters_digest:
            peer.voter_groups = groups
        if more and self.wants_local:
            peer.local_entries = local
        peer.voters_digest = voters
        peer.login = login if user else None
        peer.problem = problem or ""
        if theirs is not None:
            self._store.adopt(theirs)
            self._note_missing(peer, set(theirs))

    def _note_missing(self, peer: Peer, theirs: set[Entry]) -> None:
        """Compare a peer's whole table with ours, to find what the next exchange must send."""
        table = self._store.table
        peer.missing_keys = {key for key, entry in table.entries.items() if entry not in theirs}
        if peer.missing_keys:
            # The peer has our table as it was just before the oldest of the missing entries came.
            peer.synced_version = min(table.added_in[key] for key in peer.missing_keys) - 1
        else:
            peer.synced_version = table.version

    def _handle_error(self, peer: Peer, request: Request, text: str) -> None:
        """Note a peer's error. One without shared state counts as heard, since it has no entries."""
        if KnownError.SHARED_STATE_IS_OFF.matches(text) or KnownError.UNKNOWN_COMMAND.matches(text):
            self._fail(peer, "does not have cluster-shared-state yes", refuses=True)
            peer.answered_round = request.round
            peer.synced_version = request.version
            peer.voters_digest = None
        elif text.startswith(DENIALS):
            self._fail(peer, f"{DENIED}: {printable(text)}", refuses=True)
        else:
            self._fail(peer, f"replies {printable(text)}")

    def _fail(self, peer: Peer, problem: str, *, refuses: bool = False) -> None:
        """Note why an exchange has failed, and close the link. A lasting refusal is logged once."""
        if refuses and problem != peer.problem:
            self._context.log(Level.NOTICE, f"Nothing is shared with {address_of(peer.node)}: it {problem}")
        peer.problem = problem
        peer.refuses = refuses
        self._disconnect(peer)

    # --- the other side ----------------------------------------------------------------------------

    def answer(self, sender: bytes, receiver: bytes, digest: bytes, encoded: Iterable[bytes]) -> Reply:
        """Adopt the entries of a SHARED-SYNC, and reply with all of ours if the digests still differ.

        The reply also has a digest of our voters, our login and any error in saving. Raises ValueError for
        invalid entries, or if the nodes do not know each other: the former peers of a reset node still ask.
        """
        store = self._store
        view = self._view
        if receiver != view.myself.id.encode() or sender.decode("latin-1") not in view.nodes:
            raise ValueError("The nodes do not know each other")
        store.adopt(decode(b"".join(encoded)))
        peer = self._peers.get(view.nodes[sender.decode("latin-1")])
        if self.wants_local and peer is not None and peer.voters_digest is None:  # it takes part now
            peer.synced_version = ANY_VERSION  # so that we ask it again, for its unshared entries
        body = None if digest == store.table.digest else b"".join(store.table.encode())
        login = own_login(self._context.config) or (b"", b"")
        voters = _encode_groups(view.voter_groups)
        reply: list[Reply] = [sha256(voters).digest(), [*login], store.save_error.encode(), body]
        if digest == TELL_ALL:
            reply += [voters, b"".join(map(Entry.encode, self._local_entries()))]
        return reply


def _encode_groups(groups: Groups) -> bytes:
    return "/".join(",".join(sorted(group)) for group in groups).encode()


def _decode_groups(data: bytes) -> Groups:
    return [frozenset(filter(None, group.split(","))) for group in str(data, "ascii").split("/")]


def _is_worth_asking(node: Node) -> bool:
    """Whether a node is worth contacting. A primary that has returned keeps its FAIL flag for a while."""
    return not (node.handshake or node.noaddr) and (node.connected or not node.is_failing)
