"""Applies steps to a list value and to a Python list, and compares them."""

from __future__ import annotations

from random import Random

from shoal.node.dataset.types.lists import ListValue
from shoal.node.resp.replies import BulkStrings
from shoal.node.resp.writer import encode

NASTY = [b"", b"\r", b"\n", b"\r\n", b"a\r", b"\nb", b"$1", b"$1\r\n", b"x$2", b"*1\r\n", b"$-1"]
"""Elements that resemble line endings or bulk string headers."""


def act(step: tuple, value: ListValue, model: list[bytes]) -> None:
    """Apply a step to the list and the model."""
    name, *rest = step
    size = len(model)
    match name, rest:
        case "push", (left, count, kind):
            elements = tuple(kind(size + number) for number in range(count))
            if left:
                model[:0] = elements[::-1]
                assert value.push_left(elements) == len(model)
            else:
                model += elements
                assert value.push_right(elements) == len(model)
        case "pop", (left, count):
            for _ in range(min(count, size)):
                assert (value.pop_left() if left else value.pop_right()) == model.pop(0 if left else -1)
        case "take", (left, count):
            taken = model[:count] if left else model[::-1][:count]
            model[:] = model[len(taken) :] if left else model[: size - len(taken)]
            assert value.take(count, left=left) == taken
        case "set", (part, kind) if model:
            place = int(part * (size - 1))
            value[place] = model[place] = kind(place)
        case "insert", (part, kind):
            place = int(part * size)
            model.insert(place, kind(place))
            value.insert(place, kind(place))
        case "remove", (part, count) if model:
            element = model[int(part * (size - 1))]
            assert value.remove_matching(element, count) == remove(model, element, count)
        case "remove at", (part,) if model:
            place = int(part * (size - 1))
            del model[place]
            value.remove(place)
        case "trim", (one, other):
            first, stop = sorted((int(one * size), int(other * size)))
            del model[stop:], model[:first]
            value.trim(*(first, stop - 1) if first < stop else (size, size - 1))


def remove(model: list[bytes], element: bytes, count: int) -> int:
    """A simple model of LREM."""
    places = [place for place, one in enumerate(model) if one == element]
    chosen = places if not count else places[:count] if count > 0 else places[count:]
    for place in reversed(chosen):
        del model[place]
    return len(chosen)


def check(value: ListValue, model: list[bytes], rng: Random) -> None:
    """Compare every view of the list with the model."""
    size = len(model)
    assert [*value] == model
    assert (len(value), value.size, bool(value)) == (size, size, size > 0)
    if not model:
        return
    for _ in range(3):
        place, first = rng.randrange(size), rng.randrange(size)
        last = rng.randrange(first, size)
        assert value[place] == model[place]
        assert encode(value.between(first, last), 2) == encode(BulkStrings(model[first : last + 1]), 2)
    for element in (model[place], rng.choice(NASTY)):
        most = rng.randrange(1, size + 1)
        assert [*value.places_of(element, most=most)] == places_in(model[:most], element)
        assert [*value.places_of(element, from_tail=True)] == places_in(model[::-1], element)


def places_in(elements: list[bytes], element: bytes) -> list[int]:
    return [place for place, one in enumerate(elements) if one == element]
