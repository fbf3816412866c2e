"""Compares the implementations in the situations of `situations.py`, on any number of seeds."""

from __future__ import annotations

import argparse
import gc
import sys

from shoal.node.implementation import IS_COMPILED
from tests.unit.implementations import reference, situations


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("end", type=int, help="the seed after the last")
    parser.add_argument("names", nargs="*", default=list(situations.SITUATIONS), metavar="SITUATION")
    options, failures = parser.parse_args(), 0
    if not IS_COMPILED:
        parser.error("this needs the compiled implementation")
    gc.set_threshold(50_000, 10, 100)
    with reference.start() as pure:
        for seed in range(options.first, options.end):
            for name in options.names:
                try:
                    pure.compare(situations.outcomes, name, seed)
                except reference.DifferenceError as difference:
                    print(difference, end="\n\n", flush=True)
                    failures += 1
    print(f"{failures} of {(options.end - options.first) * len(options.names)} scenarios differ.")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
