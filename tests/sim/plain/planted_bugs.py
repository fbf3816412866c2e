"""Each function breaks one rule of the plain port. The trial must notice, or it proves nothing."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.node.resp.writer import encode_command
from shoal.node.runtime.network import upstream_connector
from shoal.node.server.clients.nacks import FENCE
from shoal.node.server.dispatch import Dispatcher
from shoal.node.server.plain import blocking_commands, transactions
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.client_eof import ClientEof
from shoal.node.server.plain.subscriber import Subscriber
from shoal.node.server.plain.upstream import Upstream
from shoal.node.server.writes.pop_log import PopLog
from tests.sim.harness.bugs import bug
from tests.sim.migration.planted_bugs import leave_a_database_behind
from tests.sim.plain.trial import Trial


def episode_bug(episode: str, violation: str, first_seed: int = 0):
    return bug(f"^({violation})", trial=lambda seed: Trial(seed, episode), first_seed=first_seed)


@episode_bug("migration", "lost|mismatch|missed|conflict")
def leave_a_busy_database_behind(patch: MonkeyPatch) -> None:
    leave_a_database_behind(patch)


@episode_bug("connections", "duplicated|reordered|conflict|lost: the jobs")
def resend_after_a_broken_link(patch: MonkeyPatch) -> None:
    def close(upstream, reason, *, in_order=False):
        upstream._end(upstream._unreachable(reason), in_order=in_order)

    patch.setattr(Upstream, "close", close)


@bug("^abandoned", fault="kill", feature="plain", first_seed=4)
def retry_for_a_client_that_has_gone(patch: MonkeyPatch) -> None:
    patch.setattr(ClientEof, "forbids_sending", False)


@episode_bug("pause", "abandoned")
def hold_commands_on_a_shared_link(patch: MonkeyPatch) -> None:
    execute = Dispatcher.execute_here

    def forget_the_entry(dispatcher, session, argv):
        session.proxy_id = ""
        execute(dispatcher, session, argv)

    patch.setattr(Dispatcher, "execute_here", forget_the_entry)


@episode_bug("key-by-key", "reordered")
def leave_out_the_fence(patch: MonkeyPatch) -> None:
    """Only the refused request comes back, and the primary runs those behind it.

    So that replies still fit, each request ends with a fence of its own, which a primary otherwise ignores.
    """
    execute, send, fence = Dispatcher.execute_here, Upstream.send, Upstream._fence

    def send_with_fence(upstream, request):
        data, request.data = request.data, request.data + encode_command([FENCE])
        if upstream.incarnation is None:  # it leaves after the handshake
            data = request.data
        send(upstream, request)
        request.data = data

    def take_back_one(upstream, replies):
        first, *behind = upstream.requests
        upstream.requests.clear()
        upstream.requests.append(first)
        fence(upstream, replies)
        upstream.requests.extend(behind)

    patch.setattr(Upstream, "_fence", take_back_one)
    patch.setattr(Upstream, "send", send_with_fence)
    patch.setattr(
        PlainClient, "enable_fast_path", lambda client: None
    )  # the compiled loop has its own `send`
    patch.setattr(Dispatcher, "execute_here", lambda *args: args[-1] == [FENCE] or execute(*args))


@episode_bug("lost-writes", "overstated", first_seed=2)
def wait_across_a_failover(patch: MonkeyPatch) -> None:
    """WAIT asks whichever node is the primary now."""
    wait = blocking_commands.wait_for_replicas

    def ask_the_owners(client, entry, argv):
        client.written, client.waited_for = set(), []
        wait(client, entry, argv)

    patch.setattr(blocking_commands, "wait_for_replicas", ask_the_owners)


@episode_bug("failover", "conflict")
def watch_on_any_link(patch: MonkeyPatch) -> None:
    """EXEC goes to the owner as if nothing were watched, once the watch's upstream is of no use."""
    start = transactions._start

    def forget_watch(client, operation, *, has_changed):
        if client.watch is not None and not transactions._still_watches(client, *client.watch):
            client.watch = None
        start(client, operation, has_changed=has_changed)

    patch.setattr(transactions, "_start", forget_watch)


@episode_bug("lost-writes", "gap")
def keep_subscribers(patch: MonkeyPatch) -> None:
    patch.setattr(Subscriber, "_check_routes", lambda subscriber: None)


@episode_bug("connections", "lost: the jobs", first_seed=8)
def close_links_in_order(patch: MonkeyPatch) -> None:
    patch.setattr(upstream_connector, "_reset_on_close", lambda sock, is_wanted: None)


@episode_bug("connections", "lost: the jobs", first_seed=12)
def take_input_on_a_link_as_a_receipt(patch: MonkeyPatch) -> None:
    patch.setattr(PopLog, "input_arrived", PopLog._acknowledge_sent)
