"""The example of docs/guides/shoal-run.md works as printed."""

from __future__ import annotations

import re

import pytest

from tests.cli.runs import Place
from tests.clients.packages import HERE, needs_javascript_client

pytestmark = pytest.mark.processes


@needs_javascript_client("ioredis")
def test_a_node_js_test_meets_a_lost_reply_and_a_failover(tmp_path):
    page = (HERE.parents[1] / "docs/guides/shoal-run.md").read_text()
    ((name, source, command),) = re.findall(r"```js\n// (\S+)\n(.*?)```\s+```sh\n(.*?)```", page, re.DOTALL)
    (tmp_path / name).write_text(source)
    (tmp_path / "node_modules").symlink_to(HERE / "node_modules")
    status, out, errors = Place(tmp_path).call(*command.split())
    assert status == 0 and " pass 2" in out, out + errors
