"""An *upstream* is a connection on which the proxy sends commands to one primary.

A primary that cannot run a command now replies with a *NACK*. It then skips all commands until the proxy
sends the *fence*, so that none overtakes the retry (go-back-N). `HELD` is the error in a NACK that only means
"wait", as during CLIENT PAUSE.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple, Protocol, cast

from shoal.cluster.state.node import Node
from shoal.node.resp.replies import Reply
from shoal.node.resp.writer import encode_command, encode_commands
from shoal.node.server.acl.users import User
from shoal.node.server.clients.nacks import FENCE, HELD, NACK
from shoal.node.server.cluster.peer_links import client_address_of, printable
from shoal.node.server.cluster.shard_queries.scatter_gather import address_of
from shoal.node.server.config.config import Config
from shoal.node.server.jobs.schedule import NEVER
from shoal.node.server.plain.chosen_pipelines import Request, UpstreamPipeline, split_values
from shoal.node.server.plain.splitting import split_by_slot
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import CloseUpstream
from shoal.node.server.state.link_login import DENIALS, DENIED, LinkLogin
from shoal.node.server.state.link_proof import DIFFERENT, UNPROVED
from shoal.node.server.state.session import Session
from shoal.support.error_texts import KnownError
from shoal.support.lazy_dataclasses import dataclass

_FENCE = encode_command((FENCE,))
_ACCEPTED = re.compile(rb"\$\d+\r\n(\w+) (\d+) (\d+)\r\n")
_OTHER_SERVER = "runs a server that cannot serve a plain port"
_TRANSIENT = (b"TRYAGAIN ", b"LOADING ", b"BUSY ")
"""Refusals of a handshake that are worth a retry."""


def renamed(config: Config, name: bytes, *arguments: bytes) -> list[bytes]:
    """Apply `rename-command` to a command of the proxy. Those of clients have the new names already."""
    for old, new, _ in config.renamed_commands:
        if name.lower() == old.lower().encode("utf-8", "surrogateescape"):
            name = new.encode("utf-8", "surrogateescape")
    return [name, *arguments]


class SessionState(NamedTuple):
    """The state that a primary needs to act for a client. Clients with equal state can share upstreams."""

    database: int
    resp: int
    no_touch: bool
    user: tuple[bytes, ...]
    """The name and the rules."""


@dataclass(slots=True, eq=False)
class Incarnation:
    """The time in which one process is a primary. A write of an earlier incarnation may have been lost."""

    node: Node
    dataset: bytes
    """The run id and the number of full syncs."""
    is_over: bool = False


class Refusal(NamedTuple):
    """Why a request has not run, and where it might."""

    error: bytes
    node: Node | None = None
    """The node to try next, if the primary has named one."""
    is_final: bool = False
    """Whether a retry is pointless, so that the client gets the error."""
    is_skipped: bool = False
    """Whether it was only behind the command that the error is about."""


FLOW_CONTROL = Refusal(HELD, is_skipped=True)
"""A NACK for flow control, which counts as no attempt. Compare it with `is`."""


class Sender(Protocol):
    """What an upstream tells the client of a request that it will not answer, or is about to send."""

    def request_refused(self, request: Request, refusal: Refusal) -> None: ...

    def outcome_unknown(self, reason: str) -> None: ...

    def end_if_abandoned(self) -> bool: ...


class UpstreamSession(Session):
    """Lets the runtime serve an upstream like a client: it sends `out`, and passes input to `upstream`."""

    __slots__ = ()

    def __init__(self, context: ServerContext, default_user: User) -> None:
        super().__init__(context.keyspace, context.rng, context.encoding_limits, default_user)
        self.id = context.new_session_id()
        self.authenticated = True
        self.skips_confirmation = True  # durable mode holds replies, but this session's output is requests
        self.parser.restrict(False)

    def send_bytes(self, data: bytes) -> None:
        """Do nothing, because no command runs in this session, and so nothing is pushed to it."""

    def close_after_reply(self) -> None:
        """Do nothing; see `send_bytes`."""

    def limit_input(self) -> None:
        """Do nothing, because its input is not parsed."""

    def begin_suspension(self) -> None:
        """Do nothing; see `send_bytes`."""

    def end_suspension(self, reply: Reply) -> None:
        """Do nothing; see `send_bytes`."""


class Upstream(UpstreamPipeline):
    """A connection to one primary, with its handshake and its handling of NACKs and failures.

    No request leaves before the handshake is accepted. Another server would run it as the nodes' user.
    """

    def __init__(
        self,
        context: ServerContext,
        session: UpstreamSession,
        node: Node,
        session_state: SessionState,
        incarnation_of: Callable[[Node, bytes], Incarnation],
    ) -> None:
        super().__init__(session, context.outgoing)
        self._context = context
        self.node = node
        self._session_state = session_state
        self._incarnation_of = incarnation_of
        self.address = client_address_of(node, context.config)
        session.upstream = self
        self.is_closed = False
        self.remote_id: list[bytes] = []
        """The other node's run id, and its client id for this upstream. Empty until the handshake ends."""
        self.scripts: set[bytes] = set()
        """The digests of the scripts that were loaded through this upstream."""
        self.on_push: Callable[[Upstream, bytes], None] = lambda upstream, data: None
        self.on_close: Callable[[Upstream], None] = lambda upstream: None
        self.stop_timer: Callable[[Callable[[], None]], None] = lambda timer: None
        """Cancels the timer that the sender of the first request has set for `note_delay`."""
        self._login = LinkLogin(context, node)
        self._is_introduced = False
        self._delayed_ms = NEVER

    @property
    def is_opening(self) -> bool:
        """Whether the handshake is incomplete, so that no request has left yet."""
        return self.incarnation is None

    def send_internal(self, *command: bytes) -> None:
        """Send a command whose reply nobody needs."""
        if not self.is_closed:
            self.send(
                Request(encode_command(renamed(self._context.config, *command)), slot=0, may_write=False)
            )

    def note_delay(self) -> None:
        """Record that the handshake is slow, so that `is_new` becomes false once the clock moves."""
        self._delayed_ms = self._context.keyspace.steady_ms

    @property
    def is_new(self) -> bool:
        """Whether the upstream is opening, and that was not found slow before this event-loop iteration.

        A client that sends EOF meanwhile is not taken to have given up. Elapsed time alone would not do,
        because this process itself may have stalled.
        """
        return self.is_opening and self._context.keyspace.steady_ms <= self._delayed_ms

    def withdraw(self, request: Request) -> None:
        """Cancel a request that has not left yet. PING takes its place, to use up an ASKING before it."""
        if self.is_opening:
            request.data = encode_command(renamed(self._context.config, b"PING"))
            request.count = 1

    def opened(self) -> None:
        """Send the handshake: the nodes' login, the proxy's id and the clients' session state."""
        assert self._context.cluster is not None
        introduction = [b"PLAIN-ENTRY", self._context.cluster.view.myself.id.encode()]
        database, resp, no_touch, user = self._session_state
        access = b"NO-TOUCH" if no_touch else b"TOUCH"
        handshake = [b"PLAIN-LINK", self.node.id.encode(), b"%d" % database, b"%d" % resp, access, *user]
        login = [renamed(self._context.config, *command) for command in self._login.commands]
        self.write(self._login.proof.send(encode_commands([*login, introduction, handshake])))

    def received_other(self, data: bytes, is_nack: bool) -> None:
        """Handle input that answers no request: a reply of the handshake, a NACK or a push."""
        if self.is_closed:
            return
        if self.is_opening:
            self._read_handshake(data)
        elif is_nack:
            self._fence(data)
        elif data.startswith(b">"):
            self.on_push(self, data)
        else:
            self.close("it has sent a reply too many")

    def _read_handshake(self, reply: bytes) -> None:
        """Take the next reply of the handshake: to the proof of membership, AUTH, PLAIN-ENTRY or -LINK."""
        error = reply[1:] if reply.startswith(b"-") else b""
        if (proof := self._login.proof).is_pending:
            answer = proof.receive(reply)
            if proof.failure in (DIFFERENT, UNPROVED):  # the member may have another address by now
                self._end(self._unreachable(proof.failure))
            elif proof.failure:
                self._end(self._handshake_refusal(error))
            else:
                self.write(answer)
        elif self._login.awaited_replies:
            self._login.take_reply(printable(error))
            if self._login.refusal:
                self._end(self._handshake_refusal(error))
        elif not self._is_introduced and reply.startswith(b"+OK"):  # the answer to PLAIN-ENTRY
            self._is_introduced = True
        elif error:
            self._end(self._handshake_refusal(error))
        elif (accepted := _ACCEPTED.fullmatch(reply)) is None:
            self._end(self._permanent_refusal(_OTHER_SERVER))
        else:
            self._begin(*accepted.groups())

    def _begin(self, run_id: bytes, full_syncs: bytes, client_id: bytes) -> None:
        """Complete the handshake, and write the queued requests whose clients are still there.

        The arguments are the reply to PLAIN-LINK. The primary's run id and its number of full syncs change
        whenever it may have lost writes. `client_id` is its ID for this connection.
        """
        self.stop_timer(self.note_delay)
        for request in list(self.requests):
            if request.client is not None:
                cast(Sender, request.client).end_if_abandoned()
        if not self.is_closed:
            self.remote_id = [run_id, client_id]
            self.incarnation = self._incarnation_of(self.node, b"%b-%b" % (run_id, full_syncs))
            for request in self.requests:
                self.write(request.data)

    def _handshake_refusal(self, error: bytes) -> Refusal:
        """Reword an error of the handshake, so that a client does not take it for one about itself."""
        if error.startswith(_TRANSIENT):
            return self._unreachable(printable(error))
        if KnownError.UNKNOWN_COMMAND.matches(error):
            problem = _OTHER_SERVER
        elif printable(error).startswith(DENIALS):
            problem = f"{DENIED}: {printable(error)}"
        else:
            problem = f"refuses this node's link: {printable(error)}"
        return self._permanent_refusal(problem)

    def _permanent_refusal(self, problem: str) -> Refusal:
        """Make a refusal that is not retried. The client gets it as an error that names the node."""
        return Refusal(f"ERR {address_of(self.node)} {problem}".encode(), is_final=True)

    def _unreachable(self, reason: str) -> Refusal:
        """Make the refusal for a failed connection. A client sees it only if all retries fail."""
        return Refusal(f"CLUSTERDOWN {address_of(self.node)} is unreachable: {reason}".encode())

    def _fence(self, replies: bytes) -> None:
        """Answer a NACK with the fence, and return all requests to their clients for a retry.

        The first request has not run, and the other node skips those behind it.
        """
        *earlier, line = split_values(replies)
        node_id, _, error = line.rstrip().removeprefix(NACK).partition(b" ")
        assert self._context.cluster is not None
        node = self._context.cluster.view.nodes.get(node_id.decode("latin-1"))
        self.write(_FENCE)
        self.scripts.clear()  # a SCRIPT LOAD may be among the skipped commands
        if self.requests:
            self.requests.extendleft(reversed(split_by_slot(self.requests.popleft(), earlier)))
        refused = self.requests[0] if self.requests else None  # its client may have gone
        skipped = Refusal(error, is_skipped=True)
        # Without a node, HELD refuses the whole backlog, and is not about the first request.
        if error == HELD and node is None:
            refused = None
            skipped = FLOW_CONTROL
        for request in self._take_requests():
            refusal = Refusal(error, node) if request is refused else skipped
            cast(Sender, request.client).request_refused(request, refusal)

    def _take_requests(self) -> Iterator[Request]:
        """Empty the queue, and yield the requests that still have a client.

        This is lazy, because one request's refusal may disconnect the client of the next.
        """
        requests = [part for request in self.requests for part in split_by_slot(request, [])]
        self.requests.clear()
        return (request for request in requests if request.client is not None)

    def close(self, reason: str, *, in_order: bool = False) -> None:
        """Close the upstream. Reads in flight are retried, and the clients of writes are disconnected.

        `in_order` tells the other node that the client has received all replies. Otherwise, under
        `at-least-once-pops`, that node pushes the elements of unacknowledged pops back.
        """
        if self.is_closed:
            return
        if not self.is_opening:
            for request in list(self.requests):
                if request.may_write and request.client is not None:
                    cast(Sender, request.client).outcome_unknown(f"{address_of(self.node)}: {reason}")
        self._end(self._unreachable(reason), in_order=in_order)

    def _end(self, refusal: Refusal, *, in_order: bool = False) -> None:
        """Have the socket closed, and return the unanswered requests to their clients with `refusal`."""
        if self.is_closed:
            return
        self.is_closed = True
        self.stop_timer(self.note_delay)
        self._context.effects.append(CloseUpstream(self.session, in_order))
        self.on_close(self)
        for request in self._take_requests():
            cast(Sender, request.client).request_refused(request, refusal)
