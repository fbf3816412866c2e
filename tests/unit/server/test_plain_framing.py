"""An upstream finds the ends of replies where hiredis does, however the bytes are cut."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import hiredis
import pytest

from shoal.node.server.plain.chosen_pipelines import ClientPipeline, Request, UpstreamPipeline, split_values
from tests.unit.server.client import World

TEXTS = [
    b"",
    b"a",
    b"-1",
    b"\r\n",
    b"*3\r\n$1\r\n",
    b"?- MOVED\r\n",
    b">2\r\n",
    b"\n" * 300,
    bytes(range(256)),
]
LINES = [
    *(b"+OK", b"+", b"+$5 *2", b"-ERR 12 -3", b"-?", b"+" + b"9" * 40, b":0", b":-9223372036854775808"),
    *(b"$-1", b"*-1", b"_", b"#t", b",-1.5e-10", b",inf", b"(-" + b"1" * 50),
]


def value(rng: Random, depth: int = 0) -> bytes:
    kind, text, count = rng.choice(b"LLL$$=*~%"[: 9 if depth < 4 else 6]), rng.choice(TEXTS), rng.randrange(4)
    if kind == ord("L"):
        return rng.choice(LINES) + b"\r\n"
    if kind in b"$=":
        text = b"txt:" * (kind == ord("=")) + text
        return b"%c%d\r\n%b\r\n" % (kind, len(text), text)
    if kind == ord("%"):
        return b"%%%d\r\n" % count + b"".join(b":%d\r\n" % at + value(rng, depth + 1) for at in range(count))
    count += rng.choice([0, 0, 0, 10])
    return b"%c%d\r\n" % (kind, count) + b"".join(value(rng, depth + 1) for _ in range(count))


def as_hiredis_splits(data: bytes) -> list[bytes]:
    incomplete = object()
    reader, ends = hiredis.Reader(notEnoughData=incomplete), [0]
    for at in range(len(data)):
        reader.feed(data, at, 1)
        if reader.gets() is not incomplete:
            ends.append(at + 1)
    return [data[start:end] for start, end in pairwise(ends)]


class Upstream(UpstreamPipeline):
    """`others` has what answers no request, and whether it was handed back."""

    def __init__(self, counts: list[int]) -> None:
        super().__init__(World().client().session, [])
        self.incarnation, self.others = object(), []
        self.sent, client = [Request(b"", 0, False, count) for count in counts], ClientPipeline(self.session)
        for request in self.sent:
            client.add(request)
            self.send(request)

    def received_other(self, data: bytes, is_nack: bool) -> None:
        self.others.append((data, is_nack))

    def receive_in_pieces(self, rng: Random, data: bytes) -> None:
        cuts = rng.sample(range(1, len(data)), min(rng.choice([1, 10, len(data)]), len(data) - 1))
        for start, end in pairwise([0, *sorted(cuts), len(data)]):
            self.receive(data[start:end])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_each_request_gets_its_replies_and_pushes_go_past_them(seed):
    rng, counts, data = Random(seed), [], b""
    for _ in range(30):
        counts.append(rng.choice([1, 1, 1, 2, 5]))
        data += b">2\r\n+message\r\n%b" % value(rng) if rng.random() < 0.2 else b""
        data += b"".join(value(rng) for _ in range(counts[-1]))
    expected, upstream = as_hiredis_splits(data), Upstream(counts)
    upstream.receive_in_pieces(rng, data)

    replies = (reply for reply in expected if not reply.startswith(b">"))
    assert [each.reply for each in upstream.sent] == [
        b"".join(next(replies) for _ in range(n)) for n in counts
    ]
    assert upstream.others == [(push, False) for push in expected if push.startswith(b">")]
    assert split_values(data) == expected


@pytest.mark.parametrize("seed", range(10))
def test_a_transaction_may_be_handed_back_after_any_of_its_replies(seed):
    rng, upstream = Random(seed), Upstream([1, 5, 1])
    first, refused = value(rng), b"".join(value(rng) for _ in range(seed % 5)) + b"?- MOVED 1 a:1\r\n"
    upstream.receive_in_pieces(rng, first + refused)
    assert ([each.reply for each in upstream.sent], upstream.others) == (
        [first, None, None],
        [(refused, True)],
    )


def test_attributes_belong_to_the_value_behind_them():
    values = [b"|1\r\n+ttl\r\n:3\r\n$1\r\nv\r\n", b"*2\r\n|1\r\n+a\r\n*0\r\n:1\r\n:2\r\n", b"+OK\r\n"]
    assert split_values(b"".join(values)) == values
