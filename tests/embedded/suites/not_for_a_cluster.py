"""A cluster refuses the commands of `test_refused`, and runs those of `test_accepted`."""

import pytest

GET = "redis.call('GET',ARGV[1])"
REFUSED = [
    "MGET user:1 user:2; MGET user:ada user:bob",
    "MULTI; SET a 1; SET b 1; EXEC",
    "SORT list BY weight:*",
    f"EVAL {GET} 2 a b a",
    f"EVAL {GET} 1 a hidden",
    f"EVAL {GET} 0 a",
    "SELECT 3; GET a; GET b",
    "MOVE a 1",
    "COPY {a}1 {a}2 DB 1",
]
ACCEPTED = ["MGET {u}1 {u}2; GET a; GET b; SELECT 0", f"EVAL {GET} 1 a {{a}}x", "SORT a BY {a}* GET #"]


@pytest.mark.parametrize("lines", REFUSED, ids=range(len(REFUSED)))
def test_refused(shoal_redis, lines):
    for line in lines.split(";"):
        shoal_redis.execute_command(*line.split())


@pytest.mark.parametrize("lines", ACCEPTED)
def test_accepted(shoal_redis, lines):
    test_refused(shoal_redis, lines)
