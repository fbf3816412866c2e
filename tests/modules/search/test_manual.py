"""The examples in `docs/reference/search.md` work as printed."""

from __future__ import annotations

from importlib.util import find_spec

import pytest

from tests.embedded.projects import extract, run_pytest
from tests.modules.harness import run_example


def test_the_example():
    run_example("reference/search.md")


@pytest.mark.processes
@pytest.mark.skipif(
    not all(map(find_spec, ("langgraph", "redisvl", "redis_om"))),
    reason="needs langgraph, langgraph-checkpoint-redis, redisvl and redis-om",
)
def test_the_recipes(tmp_path):
    extract("reference/search.md", tmp_path)
    assert "3 passed" in run_pytest(tmp_path)
