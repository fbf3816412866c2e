"""Pub/Sub on a cluster node: routing shard channels, the bus, and slots that move."""

from __future__ import annotations

import pytest

from shoal.cluster.effects import DeliverPublish, TopologyChanged
from shoal.cluster.slots import key_slot
from shoal.node.resp.writer import encode_command
from tests.cluster.stage import A, B, D
from tests.unit.server.cluster.member import KEY, Member, channel_of

TRY_AGAIN = "TRYAGAIN Multiple keys request during rehashing of slot"


@pytest.fixture
def primary() -> Member:
    return Member(A)


# --- which channels are served -------------------------------------------------------------------------


@pytest.mark.parametrize("me", [A, D], ids=["primary", "replica"])
@pytest.mark.parametrize("args", [("SSUBSCRIBE",), ("SUNSUBSCRIBE",), ("SPUBLISH", "m")])
def test_the_nodes_of_the_shard_serve_its_channels_and_others_redirect(me: str, args: tuple[str]) -> None:
    member = Member(me)
    arg, *rest = args
    client = member.client()
    mine, other = channel_of(member, A), channel_of(member, B)
    assert client(arg, other, *rest) == f"MOVED {key_slot(other.encode())} 10.0.0.2:7000"
    assert client(arg, mine, *rest) == (0 if rest else [arg.lower(), mine, 1 if arg[1] == "S" else 0])


def test_channels_of_one_call_are_of_one_slot(primary: Member) -> None:
    client = primary.client()
    mine, other = channel_of(primary, A), channel_of(primary, A, "d")
    refused = "CROSSSLOT Keys in request don't hash to the same slot"
    assert client("SSUBSCRIBE", mine, other) == refused
    client.send(encode_command([b"SSUBSCRIBE", mine.encode(), b"{%b}x" % mine.encode()]))
    assert [count for _, _, count in client.received()] == [1, 2]


def test_channels_need_no_healthy_cluster_unless_configured_so() -> None:
    for allowed, answer in ((True, 0), (False, "CLUSTERDOWN The cluster is down")):
        member = Member(A)
        member.set_cluster_ok(False)
        member.cluster.settings.allow_pubsubshard_when_down = allowed
        assert member.client()("SPUBLISH", channel_of(member, A), "m") == answer


def test_other_channels_belong_to_no_slot(primary: Member) -> None:
    client = primary.client()
    client.send(encode_command([b"SUBSCRIBE", b"a", b"b"]))
    assert client.received() == [["subscribe", "a", 1], ["subscribe", "b", 2]]


# --- over the bus --------------------------------------------------------------------------------------


def test_a_message_goes_to_every_node_and_a_sharded_one_to_the_shard(primary: Member) -> None:
    client = primary.client()
    client("PUBLISH", "a", "m")
    sent = primary.publications()
    assert [node for node, _ in sent] == [node.id for node in primary.cluster.view.others()]
    assert all(message.messages == [(b"a", b"m")] for _, message in sent)
    primary.server.effects.clear()
    client("SPUBLISH", channel_of(primary, A), "m")
    sent = primary.publications()
    assert {node for node, _ in sent} == {node.id for node in primary.cluster.view.myself.replicas}
    assert all(message.sharded for _, message in sent)


def test_a_message_from_the_bus_reaches_the_listeners_of_its_kind(primary: Member) -> None:
    channel = channel_of(primary, A)
    plain, pattern, sharded = primary.client(), primary.client(), primary.client()
    plain("SUBSCRIBE", channel)
    pattern("PSUBSCRIBE", "*")
    sharded("SSUBSCRIBE", channel)
    primary.cluster.apply(DeliverPublish([(channel.encode(), b"1")], False))
    primary.cluster.apply(DeliverPublish([(channel.encode(), b"2")], True))
    assert plain.received() == [["message", channel, "1"]]
    assert pattern.received() == [["pmessage", "*", channel, "1"]]
    assert sharded.received() == [["smessage", channel, "2"]]
    assert not primary.publications()


def test_keyspace_notifications_stay_on_their_node() -> None:
    member = Member(A, notify_keyspace_events="KEA$")
    listener, client = member.client(), member.client()
    listener("PSUBSCRIBE", "__keyspace*")
    key = channel_of(member, A)
    member.set_cluster_ok(True)
    assert client("SET", key, "v") == "OK"
    assert listener.received() == [["pmessage", "__keyspace*", f"__keyspace@0__:{key}", "set"]]
    assert not member.publications()


def test_a_replica_runs_a_transaction_that_only_publishes_to_its_shard() -> None:
    member = Member(D)
    client = member.client()
    client.send(b"MULTI\r\nSPUBLISH %b m\r\nPING\r\nEXEC\r\n" % KEY)
    assert client.received() == ["OK", "QUEUED", "QUEUED", [0, "PONG"]]
    client.send(b"MULTI\r\nSPUBLISH %b m\r\nGET %b\r\nEXEC\r\n" % (KEY, KEY))
    assert [reply.split()[0] for reply in client.received()] == ["OK", "QUEUED", "MOVED", "EXECABORT"]


def test_a_cluster_sends_no_message_down_the_replication_stream(primary: Member) -> None:
    client = primary.client()
    replica = primary.client()
    replica.send(b"*3\r\n$5\r\nPSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n")
    before = primary.server.replication.history.offset
    client("PUBLISH", "a", "m")
    client("SPUBLISH", channel_of(primary, A), "m")
    assert primary.server.replication.history.offset == before


# --- a slot leaves -------------------------------------------------------------------------------------


def test_clients_are_unsubscribed_when_their_slot_moves(primary: Member) -> None:
    leaving, staying = channel_of(primary, A), channel_of(primary, A, "d")
    slot = key_slot(leaving.encode())
    both, one, admin = primary.client(), primary.client(), primary.client()
    for channel in (leaving, staying):
        both("SSUBSCRIBE", channel)
    one("SSUBSCRIBE", leaving)
    assert admin("CLUSTER", "SETSLOT", slot, "MIGRATING", B) == "OK"
    primary.topology_changes()
    assert admin("SPUBLISH", leaving, "m") == 2
    assert both.received() + one.received() == 2 * [["smessage", leaving, "m"]]
    admin("MULTI")  # so that the command does not wait for B
    admin("CLUSTER", "SETSLOT", slot, "NODE", B)
    assert admin("EXEC") == ["OK"]
    primary.topology_changes()
    assert both.received() == [["sunsubscribe", leaving, 1]]
    assert one.received() == [["sunsubscribe", leaving, 0]]
    assert "subscriber" not in one.closed_gates("GET") and "subscriber" in both.closed_gates("GET")
    assert admin("SPUBLISH", staying, "m") == 1


def write_and_publish(member: Member, key: str, channel: str, *, is_asking: bool = False) -> object:
    """Return the reply to EXEC for a transaction with a SET and an SPUBLISH."""
    client = member.client()
    if is_asking:
        client("ASKING")
    client("MULTI")
    client("SET", key, "new")
    client("SPUBLISH", channel, "m")
    return client("EXEC")


def test_a_source_runs_a_transaction_that_publishes_while_it_has_the_keys(primary: Member) -> None:
    channel = channel_of(primary, A)
    slot = key_slot(channel.encode())
    staying = f"{{{channel}}}staying"
    moved = f"{{{channel}}}moved"
    listener = primary.client()
    listener("SSUBSCRIBE", channel)
    admin = primary.client()
    primary.set_cluster_ok(True)
    assert admin("SET", staying, "old") == "OK"
    admin("CLUSTER", "SETSLOT", slot, "MIGRATING", B)
    primary.set_cluster_ok(True)
    assert write_and_publish(primary, staying, channel) == ["OK", 1]
    assert write_and_publish(primary, moved, channel) == TRY_AGAIN
    assert write_and_publish(primary, channel, channel) == f"ASK {slot} 10.0.0.2:7000"  # also a missing key
    assert listener.received() == [["smessage", channel, "m"]]


def test_a_target_does_not_take_the_channel_of_a_transaction_for_imported(primary: Member) -> None:
    channel = channel_of(primary, B)
    moved = f"{{{channel}}}moved"
    admin = primary.client()
    admin("CLUSTER", "SETSLOT", key_slot(channel.encode()), "IMPORTING", B)
    primary.set_cluster_ok(True)
    admin("ASKING")
    assert admin("SET", moved, "old") == "OK"
    assert write_and_publish(primary, moved, channel, is_asking=True) == TRY_AGAIN


@pytest.mark.parametrize("args", [("DELSLOTS",), ("RESET", "HARD")])
def test_clients_are_unsubscribed_when_their_slot_is_deleted(primary: Member, args: tuple[str, ...]) -> None:
    channel = channel_of(primary, A)
    client, admin = primary.client(), primary.client()
    primary.server.keyspace.flush()
    client("SSUBSCRIBE", channel)
    numbers = [key_slot(channel.encode())] if args == ("DELSLOTS",) else []
    assert admin("CLUSTER", *args, *numbers) == "OK"
    primary.topology_changes()
    assert client.received() == [["sunsubscribe", channel, 0]]


def test_a_replica_unsubscribes_clients_when_its_shard_loses_the_slot() -> None:
    member = Member(D)
    channel = channel_of(member, A)
    client = member.client()
    client("SSUBSCRIBE", channel)
    view = member.cluster.view
    view.assign(1 << key_slot(channel.encode()), view.nodes[B])
    member.cluster.apply(TopologyChanged())
    assert client.received() == [["sunsubscribe", channel, 0]]


def test_a_replica_that_takes_over_keeps_its_listeners() -> None:
    member = Member(D)
    channel = channel_of(member, A)
    client, admin = member.client(), member.client()
    client("SSUBSCRIBE", channel)
    assert admin("CLUSTER", "FAILOVER", "TAKEOVER") == "OK"
    member.topology_changes()
    assert admin("SPUBLISH", channel, "m") == 1
    assert client.received() == [["smessage", channel, "m"]]


def test_a_subscription_to_an_importing_slot_is_kept(primary: Member) -> None:
    channel = channel_of(primary, B)
    slot = key_slot(channel.encode())
    client, admin = primary.client(), primary.client()
    admin("CLUSTER", "SETSLOT", slot, "IMPORTING", B)
    client("ASKING")
    assert client("SSUBSCRIBE", channel) == ["ssubscribe", channel, 1]
    primary.topology_changes()
    assert client.received() == []
    primary.set_cluster_ok(True)  # a primary that is still starting would wait
    primary.client()("CLUSTER", "SETSLOT", slot, "NODE", A)
    primary.topology_changes()
    assert admin("SPUBLISH", channel, "m") == 1
    assert client.received() == [["smessage", channel, "m"]]
