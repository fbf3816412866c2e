"""The liveness phase notices a cluster that does not cope with a lasting fault."""

import pytest

from tests.sim.bugs import bugs_of
from tests.sim.runs import is_found


@pytest.mark.parametrize("bug", bugs_of("liveness"))
def test_a_planted_bug_is_found(bug):
    assert is_found(bug)
