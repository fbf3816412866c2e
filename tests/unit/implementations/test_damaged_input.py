"""The compiled path reads damaged commands exactly as the reference parser does."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.node.resp.parser import IncrementalParser, ProtocolError
from shoal.node.resp.writer import encode_command
from tests.unit.server.client import World

ARGUMENTS = [b"", b"a", b"\r\n", b"$1\r\n", b"0123456789", b"*1\r\n$4\r\nPING\r\n"]
DAMAGE = [b"", *(bytes([byte]) for byte in b"*$\r\n0129-+ \0\xff"), b"999999999", b"9" * 20, b"1025"]


def damaged(rng: Random) -> bytes:
    data = bytearray().join(
        encode_command((b"ECHO", rng.choice(ARGUMENTS))) for _ in range(rng.randint(1, 20))
    )
    for _ in range(rng.randint(0, 3)):
        at = rng.randrange(len(data) + 1)
        data[at : at + rng.randint(0, 2)] = rng.choice(DAMAGE)
    return bytes(data)


def check(world: World, data: bytes, cut: int) -> None:
    server, tested, reference = world.server, world.client().session, world.client().session
    for part in filter(None, (data[:cut], data[cut:])):
        server.receive(tested, part)
    commands, error = [], None
    try:
        IncrementalParser().feed(data, commands)
    except ProtocolError as raised:
        error = str(raised)
    for argv in commands:
        server.dispatcher.execute(reference, argv)
    assert (tested.parser.error and str(tested.parser.error)) == error, data
    assert b"".join(tested.out[:-1] if error else tested.out) == b"".join(reference.out), data
    for session in (tested, reference):
        server.disconnect(session)


@pytest.fixture(scope="module")
def world() -> World:
    return World()


@pytest.mark.slow
@given(seed=st.integers(0, 1 << 32))
def test_damaged_commands_have_the_replies_and_errors_of_the_reference(world, seed):
    rng = Random(seed)
    for _ in range(40):
        data = damaged(rng)
        check(world, data, rng.choice([0, rng.randrange(len(data) + 1)]))
