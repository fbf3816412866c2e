"""What the plugin records to compare a run with its control: the lines of a failure, and a command's time."""

from __future__ import annotations

import pytest
import redis

import shoal
from shoal.cli.embedded.clock import real_seconds
from shoal.cli.exploring.observation import observing
from shoal.cli.pytest_plugin.call_sites import Frames, Tracer
from shoal.cli.pytest_plugin.failures import classify


@pytest.mark.parametrize("error_type", [AssertionError, TimeoutError])
def test_a_failed_check_is_recognized_by_its_lines_and_not_by_its_values(request, error_type):
    def check(value):
        raise error_type(value)

    def trace_of(is_first, value):
        with pytest.raises(error_type) as raised:
            if is_first:
                check(value)
            check(value)
        return classify(raised.value, Frames(request.config.rootpath, request.node)).trace

    assert trace_of(True, 1) == trace_of(True, 2) != trace_of(False, 1)


@pytest.mark.processes
def test_commands_and_transactions_have_the_time_at_which_they_were_sent(request):
    tracer = Tracer(request.config.rootpath, numbers_calls=True)
    request.addfinalizer(tracer.close)
    with shoal.Server() as server, redis.from_url(server.url) as client:
        with observing(None) as observation, tracer.tracing(request.node):
            before = real_seconds()
            client.set("a", 1)
            between = real_seconds()
            client.pipeline().set("b", 1).execute()
        first, last = (step for step in tracer.locate(observation.commands) if step.command.writes)
    assert before <= first.sent_at <= between <= last.sent_at <= real_seconds()
