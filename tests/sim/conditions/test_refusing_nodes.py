"""A node that refuses the tool is not lost."""

import pytest

from tests.sim.nodes.tool import run_tool
from tests.sim.shared_state.sharing import Sharing


@pytest.mark.parametrize("directive", ["maxclients", "requirepass"])
def test_a_check_does_not_advise_giving_up_a_primary_that_runs(directive):
    cluster = Sharing()
    cluster.connect(cluster.nodes[1]).send(("CONFIG", "SET", directive, 1))
    cluster.run(100)
    status, document = run_tool(cluster, "check")
    assert status == 1 and "shoal fix" not in str(document) and "shoal why" in str(document["problems"])
