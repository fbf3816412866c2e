"""Parses the arguments that several commands have."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from shoal.node.modules.vector_sets.records import MAX_DIMENSIONS, Vector
from shoal.plugin import CommandError, require_float, require_integer

INVALID_VECTOR = "ERR invalid vector specification"
MAX_EFFORT = 1_000_000
MAX_INTEGER = (1 << 63) - 1


def wrong_arity(name: str) -> CommandError:
    return CommandError(f"ERR wrong number of arguments for '{name}' command")


def bounded(text: bytes, error: str, lowest: int = 1, highest: int = MAX_INTEGER) -> int:
    """Parse an integer from `lowest` to `highest`, inclusive. Raises `error` for anything else."""
    number = require_integer(text, error)
    if not lowest <= number <= highest:
        raise CommandError(error)
    return number


def parse_vector(args: Sequence[bytes]) -> tuple[Vector, Sequence[bytes]]:
    """Parse `FP32 blob` or `VALUES count value...`. Also returns the arguments that follow."""
    form = args[0].upper() if len(args) > 1 else None
    if form == b"FP32" and 0 < len(args[1]) <= 4 * MAX_DIMENSIONS and len(args[1]) % 4 == 0:
        return np.frombuffer(args[1], "<f4"), args[2:]
    if form != b"VALUES":
        raise CommandError(INVALID_VECTOR)
    end = 2 + bounded(args[1], INVALID_VECTOR, highest=min(len(args) - 2, MAX_DIMENSIONS))
    values = [require_float(text, INVALID_VECTOR) for text in args[2:end]]
    with np.errstate(over="ignore"):
        return np.array(values).astype(np.float32), args[end:]


def dimension_mismatch(given: int, stored: int) -> CommandError:
    return CommandError(f"ERR Vector dimension mismatch - got {given} but set has {stored}", is_conflict=True)


def check_fits_projection(vector: Vector, projection: Vector) -> None:
    """Refuse a vector whose dimension is not the one that the matrix of REDUCE takes as its input."""
    given = len(vector)
    expected = projection.shape[1]
    if given != expected:
        raise CommandError(
            f"ERR Input dimension mismatch for projection - got {given} but projection expects {expected}"
        )
