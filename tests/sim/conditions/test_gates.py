"""No gate refuses every client without a reason in the list."""

import pytest

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.server.conditions.table import CONDITIONS
from shoal.node.server.config.config import Config
from shoal.node.server.gate_table import GATES
from shoal.node.server.state.gates import Gates

BY_ROLE = {"read-only replica", "unconfirmed read", "loading beside the old data"}
"""A replica takes no writes. The other two close only together with too-few-replicas and not-in-sync."""


@pytest.mark.smoke
def test_each_gate_with_an_error_closes_only_while_a_reason_holds():
    refusing = [gate for gate in GATES if isinstance(gate.refusal, str) and not gate.client]
    conditions = [name for name, value in vars(Gates).items() if value in (None, True, False, "")]
    config, closed = Config(replica_serve_stale_data=False), set(BY_ROLE)
    at_rest = Gates(GATES, config, Keyspace(1))
    reasons = [reason for reason in CONDITIONS if not reason.when(at_rest)]
    for name in conditions:
        gates = Gates(GATES, config, Keyspace(1))
        setattr(gates, name, not getattr(gates, name))
        if any(reason.when(gates) for reason in reasons):
            closed |= {gate.name for gate in refusing if gate.when(gates)}
    assert closed == {gate.name for gate in refusing}
