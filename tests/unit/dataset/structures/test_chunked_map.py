"""A chunked map and its copies behave as independent sorted dicts."""

from random import Random

import pytest

from shoal.node.dataset.structures import chunked_map
from shoal.node.dataset.structures.chunked_map import ChunkedMap


@pytest.mark.parametrize("seed", range(5))
def test_copies_that_change_at_random_match_their_models(monkeypatch, seed):
    monkeypatch.setattr(chunked_map.chunk_loops, "MAX_CHUNK_KEYS", 4)
    random = Random(seed)
    maps = [(ChunkedMap(), {})]
    for step in range(600):
        mapping, model = random.choice(maps)
        key, action = random.randrange(10 + step // 10), random.random()
        if action < 0.05:
            maps = [*maps[-2:], (mapping.copy(), model.copy())]
        elif action < 0.6:
            mapping[key] = model[key] = step
        elif key in model:
            del mapping[key], model[key]
        else:
            with pytest.raises(KeyError):
                del mapping[key]
        low, high = random.randrange(70), random.randrange(70)
        for mapping, model in maps:
            mapping.check()
            assert list(mapping.items()) == sorted(model.items())
            assert mapping.get(low) == model.get(low)
            assert list(mapping.irange(low, high)) == [key for key in sorted(model) if low <= key <= high]
            wanted = [key for key in sorted(model) if key >= low][: high // 4]
            assert mapping.items_from(low, high // 4) == (wanted, [model[key] for key in wanted])
            values = [None, *(model[key] for key in sorted(model)), None]
            through_low = sum(key <= low for key in model)
            assert [mapping.at_or_before(low), mapping.after(low)] == values[through_low : through_low + 2]
            assert (mapping.first(), mapping.last()) == (values[1], values[-2])
            assert not model or mapping.last_key == max(model)
