"""A full node with shared state takes the login, and refuses the pipeline that follows."""

import pytest

from shoal.cli.errors import CliError
from shoal.cli.network.client import Credentials
from tests.sim.conditions.asking import why
from tests.sim.nodes import tool
from tests.sim.shared_state.sharing import Sharing


def test_the_tool_names_maxclients(monkeypatch):
    monkeypatch.setattr(tool, "Credentials", lambda password: Credentials(password="pw"))
    cluster = Sharing(requirepass="pw")
    cluster.connect(cluster.nodes[1]).send(("AUTH", "pw"), ("CONFIG", "SET", "maxclients", 1))
    cluster.run(100)
    assert "maxclients" in why(cluster, cluster.nodes[0])["node-unreadable"]["advice"]
    assert "shoal fix" not in str(tool.run_tool(cluster, "check"))
    with pytest.raises(CliError, match="only refuses"):
        tool.run_tool(cluster, "fix", "--yes", "--fix-with-unreachable-primaries")
