"""The CLIENT subcommands for client-side caching."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import field

from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, RunsOn, one_of, token
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import OK, CommandError, Reply, SetReply
from shoal.node.server.clients.client_list import SYNTAX_ERROR, redirection
from shoal.node.server.commands.client import COMMON
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.client_state import Tracker
from shoal.node.server.state.session import Session
from shoal.support.lazy_dataclasses import dataclass

_OFF_FIRST = "before disabling tracking for this client, and then re-enabling it with a different mode."


@dataclass(slots=True)
class _TrackingOptions:
    """The options of CLIENT TRACKING."""

    redirect: Session | None = None
    prefixes: list[bytes] = field(default_factory=list)
    broadcast: bool = False
    opt_in: bool = False
    opt_out: bool = False
    no_loop: bool = False


@command(
    "CLIENT|TRACKING",
    arity=-3,
    flags=COMMON,
    group="connection",
    since="6.0.0",
    complexity="O(1), plus the time to check any prefixes.",
    summary="Turns invalidation messages for client-side caching on or off.",
    arguments=(
        one_of("status", token("ON"), token("OFF")),
        Arg("client-id", "integer", token="REDIRECT", optional=True),
        Arg("prefix", token="PREFIX", optional=True, multiple=True, multiple_token=True),
        token("BCAST", optional=True),
        token("OPTIN", optional=True),
        token("OPTOUT", optional=True),
        token("NOLOOP", optional=True),
    ),
    runs_on=RunsOn.ENTRY,
)
def client_tracking(session: ServerSession, switch: bytes, *options: bytes) -> Reply:
    requested = _parse(session, options)
    keyword = switch.lower()
    if keyword == b"on":
        _check(session.tracker, requested)
        _track(session, requested)
    elif keyword == b"off":
        session.server.tracking.end(session)
    else:
        raise CommandError(SYNTAX_ERROR)
    return OK


def _parse(session: ServerSession, options: Sequence[bytes]) -> _TrackingOptions:
    """Parse the options of CLIENT TRACKING."""
    requested = _TrackingOptions()
    args = iter(options)
    left = len(options)
    for keyword in args:
        left -= 1
        name = keyword.lower()
        if name == b"redirect" and left:
            left -= 1
            if requested.redirect is not None:
                raise CommandError("ERR A client can only redirect to a single other client")
            requested.redirect = session.server.sessions.get(require_integer(next(args)))
            if requested.redirect is None:
                raise CommandError("ERR The client ID you want redirect to does not exist")
        elif name == b"prefix" and left:
            left -= 1
            requested.prefixes.append(next(args))
        elif name == b"bcast":
            requested.broadcast = True
        elif name == b"optin":
            requested.opt_in = True
        elif name == b"optout":
            requested.opt_out = True
        elif name == b"noloop":
            requested.no_loop = True
        else:
            raise CommandError(SYNTAX_ERROR)
    return requested


def _check(tracker: Tracker | None, requested: _TrackingOptions) -> None:
    """Raise CommandError if the options conflict with each other or with the current mode."""
    if requested.prefixes and not requested.broadcast:
        raise CommandError("ERR PREFIX option requires BCAST mode to be enabled")
    if tracker is not None and requested.broadcast is not (tracker.prefixes is not None):
        raise CommandError(f"ERR You can't switch BCAST mode on/off {_OFF_FIRST}")
    if requested.broadcast and (requested.opt_in or requested.opt_out):
        raise CommandError("ERR OPTIN and OPTOUT are not compatible with BCAST")
    if requested.opt_in and requested.opt_out:
        raise CommandError("ERR You can't specify both OPTIN mode and OPTOUT mode")
    if tracker is not None and (
        (requested.opt_in and tracker.opt_out) or (requested.opt_out and tracker.opt_in)
    ):
        raise CommandError(f"ERR You can't switch OPTIN/OPTOUT mode {_OFF_FIRST}")
    if requested.broadcast:
        _check_prefixes(requested.prefixes, (tracker and tracker.prefixes) or ())


def _check_prefixes(prefixes: Sequence[bytes], existing: Collection[bytes]) -> None:
    """Reject overlapping prefixes, which would invalidate a key twice."""
    overlapping = set[bytes]()
    shortest = None
    for prefix in sorted([*prefixes, *existing]):  # a prefix comes right before those that extend it
        if shortest is not None and prefix.startswith(shortest):
            overlapping |= {shortest, prefix}
        else:
            shortest = prefix
    for position, prefix in enumerate(prefixes):
        if prefix not in overlapping:
            continue
        others = [(b"an existing", other) for other in sorted(existing)]
        others += [(b"another provided", other) for other in prefixes[position + 1 :]]
        for kind, other in others:
            if prefix.startswith(other) or other.startswith(prefix):
                text = b"ERR Prefix '%b' overlaps with %b prefix '%b'. " % (prefix, kind, other)
                raise CommandError(text + b"Prefixes for a single client must not overlap.")


def _track(session: ServerSession, requested: _TrackingOptions) -> None:
    """Turn tracking on with these options. BCAST without a prefix covers all keys."""
    tracking = session.server.tracking
    tracker = tracking.begin(session)
    tracking.redirect(tracker, requested.redirect)
    tracker.opt_in = requested.opt_in
    tracker.opt_out = requested.opt_out
    tracker.no_loop = requested.no_loop
    if requested.broadcast:
        tracking.broadcast_to(tracker, requested.prefixes or [b""])


@command(
    "CLIENT|CACHING",
    arity=3,
    flags=COMMON,
    group="connection",
    since="6.0.0",
    complexity="O(1)",
    summary="Sets whether the keys that the next command or transaction reads are tracked.",
    arguments=(one_of("mode", token("YES"), token("NO")),),
    runs_on=RunsOn.ENTRY,
)
def client_caching(session: ServerSession, mode: bytes) -> Reply:
    tracker = session.tracker
    keyword = mode.lower()
    if tracker is None:
        raise CommandError(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT"
            " mode enabled"
        )
    if keyword not in (b"yes", b"no"):
        raise CommandError(SYNTAX_ERROR)
    if keyword == b"yes" and not tracker.opt_in:
        raise CommandError("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
    if keyword == b"no" and not tracker.opt_out:
        raise CommandError("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
    tracker.caching = True  # also for NO: it makes the next command an exception to OPTIN or OPTOUT
    return OK


@command(
    "CLIENT|GETREDIR",
    arity=2,
    flags=COMMON,
    group="connection",
    since="6.0.0",
    complexity="O(1)",
    summary="Returns the ID of the client that receives this connection's invalidations.",
    runs_on=RunsOn.ENTRY,
)
def client_getredir(session: ServerSession) -> Reply:
    return redirection(session)


@command(
    "CLIENT|TRACKINGINFO",
    arity=2,
    flags=COMMON,
    group="connection",
    since="6.2.0",
    complexity="O(1)",
    summary="Returns this connection's tracking mode, redirection and prefixes.",
    runs_on=RunsOn.ENTRY,
)
def client_trackinginfo(session: ServerSession) -> Reply:
    tracker = session.tracker
    prefixes = sorted((tracker and tracker.prefixes) or ())
    return {
        b"flags": SetReply([*_flags(tracker)]),
        b"redirect": redirection(session),
        b"prefixes": prefixes,
    }


def _flags(tracker: Tracker | None) -> list[bytes]:
    """The flags that CLIENT TRACKINGINFO reports."""
    if tracker is None:
        return [b"off"]
    flags = [
        (b"on", True),
        (b"bcast", tracker.prefixes is not None),
        (b"optin", tracker.opt_in),
        (b"caching-yes", tracker.opt_in and tracker.caching),
        (b"optout", tracker.opt_out),
        (b"caching-no", tracker.opt_out and tracker.caching),
        (b"noloop", tracker.no_loop),
        (b"broken_redirect", tracker.is_broken),
    ]
    return [name for name, is_set in flags if is_set]
