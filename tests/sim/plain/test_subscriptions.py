"""Pub/Sub and key events through the plain port."""

import pytest

from shoal.cluster.slots import home_slot, key_slot
from shoal.node.server.plain.subscriber import Subscriber
from tests.sim.nodes.node import PORT
from tests.sim.plain.plain_cluster import KEYS, A, B, PlainCluster


@pytest.fixture
def cluster():
    cluster = PlainCluster()
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "notify-keyspace-events", "E$")
    return cluster


def messages(cluster, client):
    cluster.run(200)
    return client.drain()


def test_a_message_reaches_the_subscribers_of_all_entries_once(cluster):
    listeners = [cluster.plain(node=node) for node in cluster.nodes]
    for listener in listeners:
        assert listener("SUBSCRIBE", "news") == ["subscribe", "news", 1]
    cluster.plain()("PUBLISH", "news", "one")
    for listener in listeners:
        assert messages(cluster, listener) == [["message", "news", "one"]]


def test_in_a_whole_database_publish_counts_the_subscribers_of_all_entries(cluster):
    for node in cluster.nodes:
        cluster.plain(1, node)("SUBSCRIBE", "news")
    assert cluster.plain(1)("PUBLISH", "news", "one") == len(cluster.nodes)


def test_publish_counts_a_client_that_unsubscribes_only_if_it_gets_the_message(cluster):
    listener, home = cluster.plain(1), cluster.home(1)
    listener("SUBSCRIBE", "news")
    cluster.network.cut([cluster.entry.host], [home.host], PORT)
    listener.send("UNSUBSCRIBE")
    assert cluster.ask(home, "PUBLISH", "news", "one") == 1
    cluster.network.heal()
    assert messages(cluster, listener) == [["message", "news", "one"], ["unsubscribe", "news", 0]]
    assert cluster.ask(home, "PUBLISH", "news", "two") == 0


def test_a_pattern_gets_each_key_event_and_each_message_once(cluster):
    listener, client = cluster.plain(), cluster.plain()
    listener("PSUBSCRIBE", "*")
    for key in KEYS:
        client("SET", key, 1)
    client("PUBLISH", "news", "one")
    assert sorted(message[-1] for message in messages(cluster, listener)) == sorted([*KEYS, "one"])


def test_a_subscriber_is_in_the_state_that_one_server_would_give_it(cluster):
    listener = cluster.plain()
    listener("SUBSCRIBE", "news")
    assert listener("GET", A).startswith("ERR Can't execute 'get'")
    assert listener("PING") == ["pong", ""]
    assert listener("UNSUBSCRIBE") == ["unsubscribe", "news", 0]
    assert listener.pipeline("PUBLISH news one", f"GET {A}")[1] is None
    listener("SUBSCRIBE", "news")
    assert listener.pipeline("RESET", "PUBLISH news two")[0] == "RESET"
    assert messages(cluster, listener) == []
    assert listener("PUBSUB", "CHANNELS") == []


def test_only_those_who_may_have_missed_a_message_are_disconnected(cluster):
    events, of_database, news = cluster.plain(), cluster.plain(), cluster.plain()
    events("SUBSCRIBE", "__keyevent@0__:set")
    of_database("SUBSCRIBE", "__keyevent@1__:set")
    news("SUBSCRIBE", "news")
    cluster.move(key_slot(B.encode()), cluster.owner(A))
    assert events.is_open
    cluster.fail_over(cluster.owner(A))
    assert (events.is_open, of_database.is_open, news.is_open) == (False, True, True)
    cluster.plain(1)("SET", "job", 1)
    assert messages(cluster, of_database) == [["message", "__keyevent@1__:set", "job"]]


@pytest.mark.parametrize("database", [0, 1])
def test_a_shard_channel_is_heard_until_its_primary_dies(cluster, database):
    listener = cluster.plain(database)
    assert listener("SSUBSCRIBE", A) == ["ssubscribe", A, 1]
    assert cluster.plain(database)("SPUBLISH", A, "one") == 1
    assert messages(cluster, listener) == [["smessage", A, "one"]]
    (cluster.home(database) if database else cluster.owner(A)).kill()
    cluster.run(100)
    assert not listener.is_open


@pytest.mark.parametrize("database", [0, 1])
def test_a_shard_channel_gets_each_message_of_each_database_once(cluster, database):
    listener = cluster.plain(database)
    publishers = [cluster.plain(number) for number in range(4)]
    for channel in KEYS:
        listener("SSUBSCRIBE", channel)
        for publisher in publishers:
            assert publisher("SPUBLISH", channel, "one") == 1
            assert publisher("EVAL", "return redis.call('SPUBLISH', KEYS[1], 'one')", 1, channel) == 1
            assert publisher("PUBSUB", "SHARDNUMSUB", channel) == [channel, 1]
        assert cluster.ask(cluster.owner(channel), "SPUBLISH", channel, "one") == 1
        assert messages(cluster, listener) == [["smessage", channel, "one"]] * 9
        assert listener("SUNSUBSCRIBE") == ["sunsubscribe", channel, 0]
        assert [publisher("SPUBLISH", channel, "two") for publisher in publishers] == [0] * 4


def test_a_message_of_another_database_arrives_before_a_later_sunsubscribe_is_confirmed(cluster):
    listener = cluster.plain()
    home = cluster.home(1)
    assert home is not cluster.owner(B)
    publisher = cluster.plain(1, home)
    listener("SSUBSCRIBE", B)
    cluster.network.cut([cluster.entry.host], [home.host], PORT)
    assert publisher("SPUBLISH", B, "one") == 1
    listener.send("SUNSUBSCRIBE")
    cluster.run(50)
    cluster.network.heal()
    assert messages(cluster, listener) == [["smessage", B, "one"], ["sunsubscribe", B, 0]]


def test_a_shard_channel_follows_the_database_of_its_publisher(cluster):
    listener = cluster.plain()
    listener("SSUBSCRIBE", B)
    for change in (
        lambda: cluster.fail_over(cluster.home(1)),
        lambda: cluster.move(home_slot(1), cluster.owner(A)),
        lambda: cluster.move(home_slot(1), cluster.owner(B)),
    ):
        change()
        cluster.run(1100)
        assert [cluster.plain(database)("SPUBLISH", B, "one") for database in range(4)] == [1] * 4
        assert messages(cluster, listener) == [["smessage", B, "one"]] * 4


def test_a_shard_channel_in_a_whole_database_does_not_need_the_owner_of_its_slot(cluster):
    cluster.owner(A).pause()
    listener = cluster.plain(1)
    assert listener("SSUBSCRIBE", A) == ["ssubscribe", A, 1]
    assert cluster.plain(1)("SPUBLISH", A, "one") == 1
    assert messages(cluster, listener) == [["smessage", A, "one"]]


def test_the_work_for_a_subscription_does_not_grow_with_the_earlier_ones(cluster, monkeypatch):
    listener, looks, slots = cluster.plain(1), [], Subscriber._slots
    monkeypatch.setattr(Subscriber, "_slots", lambda self, slot: looks.append(slot) or slots(self, slot))
    assert listener.pipeline(*[f"SSUBSCRIBE {number}" for number in range(50)])[-1][-1] == 50
    assert len(looks) <= 2 * 50


@pytest.mark.parametrize("database", [0, 1])
def test_a_subscriber_does_not_stay_on_a_primary_that_has_stepped_down(cluster, database):
    listener = cluster.plain(database)
    listener("SUBSCRIBE", "news")
    cluster.fail_over(cluster.home(database))
    assert not listener.is_open


@pytest.mark.parametrize("database", [0, 1])
def test_a_moving_slot_ends_only_the_subscriptions_of_its_whole_database(cluster, database):
    listener = cluster.plain(database)
    listener("SUBSCRIBE", "news")
    cluster.move(home_slot(database), cluster.owner(A))
    assert cluster.plain(database)("PUBLISH", "news", "one") == listener.is_open == (database == 0)


@pytest.mark.parametrize("pattern", ["*", "__subkey*", "__subkeyevent@{}__:hset"])
@pytest.mark.parametrize(("listens_in", "written"), [(0, 0), (1, 1), (1, 0), (0, 2)])
def test_the_events_of_fields_come_once_from_each_shard(cluster, pattern, listens_in, written):
    for node in cluster.nodes:
        cluster.ask(node, "CONFIG", "SET", "notify-keyspace-events", "Th")
    listener, writer = cluster.plain(), cluster.plain()
    assert listener("SELECT", listens_in) == writer("SELECT", written) == "OK"
    listener("PSUBSCRIBE", pattern.format(written))
    cluster.run(200)
    for key in KEYS:
        writer("HSET", key, "tea", 1)
    heard = sorted(message[-1] for message in messages(cluster, listener))
    assert heard == sorted(f"{len(key)}:{key}|3:tea" for key in KEYS)
