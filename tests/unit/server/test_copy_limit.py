"""When a job is given up for its copies, without `maxmemory-copies`."""

import pytest

from shoal.node.dataset.copies import CopyJob
from shoal.node.server.state.copy_limit import DEFAULT_LIMIT_BYTES, CopyLimit
from tests.unit.server.client import World


@pytest.mark.parametrize(
    ("held_bytes", "bytes_per_check", "step_ms", "checks"),
    [
        pytest.param(DEFAULT_LIMIT_BYTES + 1, 0, 1000, 60, id="stalled"),
        pytest.param(DEFAULT_LIMIT_BYTES + 1, 0, 100_000, 60, id="a pause of the node hardly counts"),
        pytest.param(DEFAULT_LIMIT_BYTES, 0, 1000, None, id="stalled with few copies"),
        pytest.param(100 * DEFAULT_LIMIT_BYTES, 1, 1000, None, id="slow"),
    ],
)
def test_by_default_only_a_job_that_stalls_for_repl_timeout_is_given_up(
    held_bytes, bytes_per_check, step_ms, checks
):
    context = World().server.context
    limit, given_up_at = CopyLimit(context, CopyJob.SAVE), None
    for check in range(1, 100):
        context.keyspace.steady_ms += step_ms
        if limit.check(held_bytes, check * bytes_per_check):
            given_up_at = check
            break
    assert given_up_at == checks
