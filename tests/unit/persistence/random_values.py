"""Commands that build values in each of their compiled forms, around the limits of the encoders."""

from random import Random

LATER_MS = 5_000_000_000_000
SCORES = ["0", "1", "-7", "0.1", "1e300", "inf", "-inf", "5e-324", "9007199254740993"]


def _text(rng: Random, sizes: list[int]) -> bytes:
    if not sizes or rng.random() < 0.2:
        return b"%d" % (rng.getrandbits(rng.choice([4, 16, 56, 63])) * rng.choice([1, -1]))
    size = rng.choice(sizes)
    return rng.randbytes(size) if rng.random() < 0.5 else (rng.randbytes(3) * size)[:size]


def commands_for(rng: Random, key: bytes) -> list[tuple]:
    count = rng.choice([1, 1, 2, 3, 5, 63, 64, 140, 600])
    sizes = rng.choice([[], [0, 1, 8], [20, 21, 63, 64], [127, 128, 256, 385, 1023, 1024, 16378, 16384]])
    texts = [_text(rng, sizes if number < 4 else sizes[:2]) for number in range(count)]
    pairs = [word for pair in zip(texts, reversed(texts), strict=True) for word in pair]
    parts = [rng.sample(texts, rng.randint(1, count)) for _ in range(3)]
    expiring = [("HSET", key, *pairs)] + [
        ("HPEXPIREAT", key, LATER_MS + rng.choice([0, 62, 63, 16383, 1 << 33]), "FIELDS", len(part), *part)
        for part in parts
    ]
    ids = [f"{number + 1 << 57}-{rng.choice([0, 64, (1 << 64) - 1])}" for number in range(min(count, 110))]
    stream = [("XADD", key, each, rng.choice("aab"), text) for each, text in zip(ids, texts, strict=False)]
    read = ("XREADGROUP", "GROUP", "g", "c", "STREAMS", key, ">")
    choices = [
        [("SET", key, texts[0])],
        [("SET", key, texts[0]), ("APPEND", key, texts[-1])],
        [("RPUSH", key, *texts)],
        [("SADD", key, *texts)],
        [("ZADD", key, *(word for text in texts for word in (rng.choice(SCORES), text)))],
        expiring[:1],
        expiring,
        [*expiring, ("HPERSIST", key, "FIELDS", len(parts[0]), *parts[0])],
        stream,
        [*stream, ("XDEL", key, ids[-1]), ("XTRIM", key, "MAXLEN", rng.choice([0, 1, 50]))],
        [*stream, ("XGROUP", "CREATE", key, "g", 0), read],
    ]
    return rng.choice(choices) + [("PEXPIREAT", key, LATER_MS + count)] * rng.randrange(2)
