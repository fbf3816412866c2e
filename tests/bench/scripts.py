"""`python -m tests.bench.scripts`: the cost of a script that calls GET and SET."""

from __future__ import annotations

import sys
from hashlib import sha1

from tests.bench.comparison import add_load_options, compare, cpu_table, request_count
from tests.bench.load import Case
from tests.bench.report import argument_parser, exit_status, parse_options
from tests.bench.servers import all_started
from tests.processes.nodes import ask

SCRIPT = """
local old = redis.call('GET', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1])
return old
"""
LOOPING_SCRIPT = """
local old
for i, key in ipairs(KEYS) do
    old = redis.call('GET', key)
    redis.call('SET', key, ARGV[i])
end
return old
"""
"""The same calls in a loop. A script that may run long must be suspendable, which costs extra."""

CASES = {"EVALSHA": SCRIPT, "EVALSHA_LOOP": LOOPING_SCRIPT}
TARGET = 2.0
"""The maximum CPU time per request, as a multiple of Redis's."""


def main() -> int:
    parser = argument_parser(__doc__, cases=CASES)
    add_load_options(parser, requests=15_000)
    options = parse_options(parser)
    table = cpu_table(options.servers)
    with all_started(options.servers) as servers:
        for name in options.cases:
            for server in servers.values():
                ask(server.port, "SCRIPT", "LOAD", CASES[name])
            arguments = ("EVALSHA", sha1(CASES[name].encode()).hexdigest(), "1", "key", "value")
            cases = [
                Case(name, depth, request_count(options.requests, depth), arguments=arguments)
                for depth in options.in_flight
            ]
            for row in compare(servers, cases, options.rounds):
                figures = row.medians("cpu_us")
                table.add(row.label, figures, at_most=TARGET)
    return exit_status(table)


if __name__ == "__main__":
    sys.exit(main())
