"""A node of too old a release is kept apart, until it is upgraded or stopped."""

from shoal.cluster.bus.messages import MessageFlag, Ping
from tests.cluster.stage import TIMEOUT_MS, A, B, C, D, Stage

SHOAL = MessageFlag.EXT_DATA | MessageFlag.TRACKS_DATA_AGE | MessageFlag.RECENT


def knock(stage, node, **changes):
    stage.receive(node, stage.ping(node, message_flags=SHOAL, **changes), inbound=True)


def test_its_packet_gets_no_reply_and_changes_nothing():
    stage = Stage(B)
    epoch = stage.view.current_epoch
    knock(stage, D, version_number=0, current_epoch=epoch + 5, replica_of=None, config_epoch=epoch + 5)
    assert not stage.sent(Ping)
    assert stage.view.current_epoch == epoch and stage.view.nodes[D].is_replica
    assert stage.view.nodes[D].link is None and list(stage.view.unsupported) == [D]


def test_it_is_dialed_again_only_when_it_is_upgraded_or_silent():
    stage = Stage(B)
    for _ in range(8):
        knock(stage, D, version_number=0)
        knock(stage, C, version_number=0)
        stage.pongs(A)
        stage.wait(TIMEOUT_MS // 4)
        assert stage.view.nodes[D].link is None and stage.view.nodes[C].link is None
    assert stage.view.nodes[D].pfail
    knock(stage, D)
    assert list(stage.view.unsupported) == [C]
    stage.wait(2 * TIMEOUT_MS)
    assert not stage.view.unsupported
    assert stage.view.nodes[D].link is not None and stage.view.nodes[C].link is not None
