"""DUMP and RESTORE of the large values of Redis 8.8 let other clients run."""

from __future__ import annotations

import pytest

from shoal.node.persistence import dump_payload
from shoal.node.resp.replies import CommandError
from tests.differential.twin import Ours, encoded
from tests.unit.commands.pipelines import ask

LARGE = {
    "array": ("ARMSET k" + "".join(f" {n * 70_001} {n}" for n in range(70_000)), "ARDELRANGE k 1 9999999999"),
    "stream": (";".join(f"XADD k IDMP p{n} {n:090} * f v" for n in range(6000)), "XADD k IDMP z m * f v"),
}


@pytest.mark.slow
@pytest.mark.parametrize(("fill", "change"), LARGE.values(), ids=LARGE)
def test_both_pause_and_keep_the_value_of_the_first_moment(fill: str, change: str) -> None:
    ours = Ours()
    server, other = ours.server, ours.server.connect("127.0.0.1:50001", "127.0.0.1:6379")
    ask(ours, fill)
    payload = dump_payload.dump(ours.session.db.peek(b"k"))
    for command in ((b"DUMP", b"k"), (b"RESTORE", b"copy", b"0", payload), (b"DUMP", b"copy")):
        server.receive(other, encoded([command]))
        while other.has_input and other.blocked is None:
            server.run_pending(other)
        assert other.blocked is not None
        ask(ours, change)
        assert b"".join(other.out).endswith(payload + b"\r\n" if command[0] == b"DUMP" else b"+OK\r\n")
        other.out.clear()
        other.out_bytes = 0


def test_an_index_that_repeats_amid_an_array_is_refused() -> None:
    elements = b"".join(b"%c\0\1x" % index for index in (0, 0, 1, 2))
    with pytest.raises(CommandError, match="Bad data format"):
        dump_payload.read_value(b"\x1c\3\0" + elements)
