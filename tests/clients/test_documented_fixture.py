"""The pytest example in docs/tests-and-ci.md works as printed."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.clients.packages import python_client
from tests.patience import DEADLINE_SECONDS
from tests.ports import HOST, free_ports

pytestmark = pytest.mark.processes

PAGE = Path(__file__).resolve().parents[2] / "docs" / "tests-and-ci.md"


def test_the_example_passes_and_stops_its_cluster(tmp_path: Path) -> None:
    python_client("redis")
    for name, source in re.findall(r"```python\n# (\S+)\n(.*?)```", PAGE.read_text(), re.DOTALL):
        (tmp_path / name).write_text(source)
    ports = free_ports(3)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment |= {"TEST_CLUSTER_PORT": str(ports[0]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "--basetemp=temporary"]
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=DEADLINE_SECONDS
    )
    assert done.returncode == 0 and "2 passed" in done.stdout, done.stdout + done.stderr
    for port in ports:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((HOST, port)).close()
