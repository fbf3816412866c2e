"""What durable mode adds to nodes.conf and to its status, and what earlier versions wrote there."""

import pytest

from shoal.cluster.nodes_conf.config_file import NodesConfError, format_config, parse_config
from shoal.cluster.state.markers import Persistence, SavedPosition, Term
from shoal.cluster.state.term_state import TermStatus

ID = "a" * 40
TERM = Term(3, ID)
NODE = f"{ID} :6379@16379 myself,master - 0 0 0 connected"
FILE = f"{NODE}\nvars currentEpoch 0 lastVoteEpoch 0 durableTerm {TERM}"


def test_a_file_with_only_a_promise_loads():
    saved = parse_config(f"{FILE}\n".encode())
    assert (saved.promised_term, saved.saved_position) == (TERM, None)


@pytest.mark.parametrize(
    ("name", "persistence"), [("durableAof", Persistence.AOF), ("durableShutdown", Persistence.SHUTDOWN)]
)
def test_the_position_is_read_and_written(name, persistence):
    saved = parse_config(f"{FILE} {name} {TERM}/57\n".encode())
    assert saved.saved_position == SavedPosition(persistence, (TERM, 57))
    assert format_config(saved).endswith(f"durableTerm {TERM} {name} {TERM}/57\n".encode())


def test_a_position_that_may_be_cut_short_is_ignored():
    assert parse_config(f"{FILE} durableShutdown {TERM}/5".encode()).saved_position is None


def test_a_damaged_position_is_an_error():
    with pytest.raises(NodesConfError, match="durableAof"):
        parse_config(f"{FILE} durableAof {TERM}/x\n".encode())


def test_a_status_without_the_last_field_is_from_a_node_with_the_directive():
    assert TermStatus.decode(f"{ID} {TERM} {TERM} 57 {ID} 111".encode()).has_directive
