"""The compiled DUMP gives the payload of the Python one."""

import pytest

from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.dump_payload import dump
from tests.unit.implementations.handler_calls import run
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


@pytest.mark.parametrize("write", ["SET k", "RPUSH k 1", "SADD k 1", "HSET k 1", "ZADD k 1 a 2.5"])
def test_a_small_value(write):
    client = World().client()
    for size in (0, 1, 63, 64, 2000):
        client(*write.split(), "7" * size)
        payload = dump(client.session.db.stored(b"k")).decode(errors="surrogateescape")
        assert run(client, "DUMP k") == ([payload], [])


@pytest.mark.parametrize("write", ["XADD k * f v", "HSETEX k EX 9 FIELDS 1 f v"])
def test_a_form_that_depends_on_the_reader_is_left_to_python(write):
    assert run(World().client(), f"{write}; DUMP k")[1][-1:] == ["DUMP"]
