"""Signed frames arrive intact, in order and on their own link, or not at all."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from shoal.cluster.bus.errors import FramingError
from shoal.cluster.bus.link_secret import MAX_FRAME_BYTES, LinkSigner


def link(secret: bytes = b"secret", greetings: bytes = b"greetings") -> tuple[LinkSigner, LinkSigner]:
    return LinkSigner(secret, greetings, is_dialler=True), LinkSigner(secret, greetings, is_dialler=False)


def test_a_stream_cut_anywhere_arrives_whole():
    rng, (dialler, listener) = Random(1), link()
    packets = [rng.randbytes(size) for size in (1, MAX_FRAME_BYTES, MAX_FRAME_BYTES + 1, 16, 200_000)]
    stream, received = b"".join(map(dialler.sign, packets)), b""
    while stream:
        size = rng.choice([1, 2, 33, 5000, 70_000])
        received, stream = received + listener.verify(stream[:size]), stream[size:]
    assert received == b"".join(packets)


def test_no_changed_bit_goes_unnoticed():
    frame = link()[0].sign(b"packet")
    for bit in range(8 * len(frame)):
        with suppress(FramingError):
            assert link()[1].verify((int.from_bytes(frame) ^ 1 << bit).to_bytes(len(frame))) == b""


@pytest.mark.parametrize("order", [(0, 0), (1,), (0, 2, 1)])
def test_frames_cannot_be_repeated_dropped_or_moved(order):
    dialler, listener = link()
    frames = [dialler.sign(b"packet") for _ in range(3)]
    with pytest.raises(FramingError):
        listener.verify(b"".join(frames[number] for number in order))


def test_nothing_from_another_secret_link_or_direction_is_accepted():
    for forger in (link(secret=b"other")[0], link(greetings=b"other")[0], link()[1]):
        dialler, listener = link()
        assert listener.accepts(dialler.proof) and not listener.accepts(forger.proof)
        with pytest.raises(FramingError):
            listener.verify(forger.sign(b"packet"))
