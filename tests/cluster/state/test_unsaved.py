"""Which messages may leave while nodes.conf cannot be saved."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cluster.bus.messages import Fail, FailoverAuthAck, Header
from shoal.cluster.state.unsaved import SavedIdentity
from tests.cluster.stage import A, B, Stage


@dataclass(frozen=True)
class NewMessage:
    header: Header


def test_a_message_waits_for_the_save_unless_it_is_declared_safe() -> None:
    stage = Stage(A)
    saved, header = SavedIdentity.of(stage.view), stage.header(A)
    assert saved.restrict(Fail(header, B), stage.view) == Fail(header, B)
    assert saved.restrict(FailoverAuthAck(header), stage.view) is None
    assert saved.restrict(NewMessage(header), stage.view) is None
