"""The temporary node through which both the tool and the Python API read snapshots.

snapshots.py loads a file at the node's start, with the clock stopped. cli/snapshot_server.py loads several in
turn, and adds a trio client.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from shoal.cli.embedded.directives import Config, render
from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.local.state import LOG_FILE
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import BlockingClient
from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.topology.info_fields import parse_info
from shoal.support.systems import CAN_RUN_NODES, NEEDS_POSIX

_CONFIG: Config = {"bind": LOCAL_HOST, "save": "", "databases": 256, "logfile": LOG_FILE}
_POLL_SECONDS = 0.02


class SnapshotReader:
    """A private node that saves nothing. Start it with `process.restart`.

    `cleanup` kills it and deletes its directory. `directives` override the defaults.
    """

    def __init__(self, cleanup: ExitStack, directives: Mapping[str, str]) -> None:
        if not CAN_RUN_NODES:
            raise Error(NEEDS_POSIX)
        node_dir = Path(cleanup.enter_context(TemporaryDirectory(prefix="shoal-")), "node")
        node_dir.mkdir()  # a node also has files beside its directory
        self.address = Address(LOCAL_HOST, reserve_port(cleanup))
        self.password = secrets.token_hex()  # other users of this machine must not read the snapshots
        own = render({**_CONFIG, "port": self.address.port, "requirepass": self.password})
        self.process = NodeProcess(node_dir, self.address, self.password, {**own, **directives})
        NodeProcess.instances.discard(self.process)  # its clients are not the application, so no rule applies
        cleanup.callback(self.process.kill)

    def link_to(self, snapshot: Path) -> None:
        """Make `snapshot` the file that the node loads at its next start or DEBUG RELOAD."""
        file = self.process.node_dir / "dump.rdb"
        file.unlink(missing_ok=True)
        file.symlink_to(snapshot)


def wait_for_returned_pops(client: BlockingClient) -> None:
    """Wait until the unacknowledged pops of a loaded snapshot are back in their lists.

    The node serves clients while it pushes them back, so an earlier read would miss elements.
    """
    while parse_info(client.call("INFO", "stats").text)["remembered_pops"] != "0":
        time.sleep(_POLL_SECONDS)
