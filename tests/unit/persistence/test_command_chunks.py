"""The commands that create a key."""

from random import Random

import pytest

from shoal.node.dataset.digest import keyspace_digest
from shoal.node.persistence.command_chunks import encode_key, encode_key_in_chunks
from shoal.node.resp.parser import CommandParser
from tests.unit.persistence.random_values import commands_for
from tests.unit.server.client import World


@pytest.mark.parametrize("seed", range(3))
def test_both_encodings_rebuild_random_values(seed):
    rng = Random(seed)
    original = World()
    client = original.client()
    for number in range(40):
        for command in commands_for(rng, b"key:%d" % number):
            client(*command)
    database = original.server.keyspace.databases[0]
    keys = [(key, value, database.expiry(key)) for key, value in database.items()]
    whole = [encode_key(*each) for each in keys]
    chunked = [chunk for each in keys for chunk in encode_key_in_chunks(*each)]
    for chunks in (whole, chunked):
        copy = World().client()
        for chunk in chunks:
            for argv in CommandParser().feed(chunk):
                copy(*argv)
        assert copy("DBSIZE") == len(keys)
        assert keyspace_digest(copy.session.keyspace) == keyspace_digest(original.server.keyspace)
