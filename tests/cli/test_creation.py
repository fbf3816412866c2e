"""`shoal create` when the first handshakes fail."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from shoal.cluster.bus.messages import MessageType
from tests.cli.conftest import shoal_process
from tests.processes.nodes import running_nodes, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.smoke]


@pytest.mark.parametrize("deaf", [0, 1])
def test_a_handshake_that_timed_out_is_repeated(tmp_path, deaf):
    directives = ("--cluster-enabled", "yes", "--cluster-node-timeout", "1000")
    with running_nodes(tmp_path, 2, *directives) as nodes, ThreadPoolExecutor() as pool:

        def handshakes():
            return {
                line[:40] for line in nodes[deaf].ask("CLUSTER", "NODES").splitlines() if "handshake" in line
            }

        nodes[deaf].ask("DEBUG", "DROP-CLUSTER-PACKET-FILTER", int(MessageType.PONG))
        created = pool.submit(shoal_process, "create", *(node.address for node in nodes), "--yes")
        wait_until(handshakes, "a handshake begins")
        first = handshakes()
        wait_until(lambda: not first & handshakes(), "it times out")
        nodes[deaf].ask("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1)
        assert created.result().status == 0
