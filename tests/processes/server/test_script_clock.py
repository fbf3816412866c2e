"""`os.clock` in the scripts of a real node."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.processes.nodes import running_node

pytestmark = pytest.mark.processes


def test_the_processor_time_rises_while_a_script_runs(tmp_path: Path) -> None:
    script = "local began = os.clock() for i = 1, 1e6 do if os.clock() > began then return 1 end end return 0"
    with running_node(tmp_path) as node:
        assert node.ask("EVAL", script, 0) == 1
