"""The tool reads the wording of events only from servers that send no tags."""

import pytest

from shoal.cli.observe.events import parse_events
from shoal.cli.topology.older_servers import infer_replica_condition
from shoal.cluster.state.history import Tag


@pytest.mark.parametrize(
    ("fields", "tags"),
    [([], {Tag.SNAPSHOT, Tag.NO_SPACE}), ([b"tags", b""], set()), ([b"tags", b"tls unknown"], {Tag.TLS})],
)
def test_tags_are_inferred_only_if_the_field_is_missing(fields, tags):
    reply = [[b"kind", b"disk", b"text", b"cannot save a snapshot: No space left on device", *fields]]
    (event,) = parse_events(reply, now=1000)
    assert set(event.note.tags) == tags


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        ("this replica does not have its primary's data yet", "replica-empty"),
        ("disconnected from the primary for longer than allowed", "replica-too-old"),
        ("this replica has voted for another one", ""),
    ],
)
def test_the_reasons_of_shoal_0_4_not_to_take_over_are_told_apart(reason, code):
    assert infer_replica_condition(f"cannot take over: {reason}") == code
