"""Parses the options of each query shape once. Requests that differ only in PARAMS have the same shape."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from shoal.node.modules.parse_cache import MAX_ENTRIES, ParseCache
from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.options import Options
from shoal.plugin import CommandError

T = TypeVar("T", bound=Options)


class OptionsCache(Generic[T]):
    """Caches parsed options by their words, apart from the arguments of PARAMS."""

    def __init__(self, parse: Callable[..., T], max_entries: int = MAX_ENTRIES) -> None:
        """Cache the results of `parse`, which takes one or more tuples of words. No option may span two."""
        self._parse = parse
        self._whole = ParseCache[T](parse, max_entries)
        self._around_parameters = ParseCache(self._parse_around_parameters, max_entries)

    def get(self, words: tuple[bytes, ...]) -> tuple[T, Mapping[bytes, bytes]]:
        """Return the options, which requests share, and this request's parameters."""
        others, parameters = word_loops.split_parameters(words)
        if parameters and (usual := self._around_parameters[others]) is not None:
            return usual, parameters
        options = self._whole[words]
        return options, options.parameters

    def _parse_around_parameters(self, words: tuple[bytes, ...]) -> T | None:
        """Parse words whose first PARAMS lacks its arguments.

        Returns None for an error, as when that word is itself an argument.
        """
        at = words.index(b"PARAMS")
        try:
            options = self._parse(words[:at], words[at + 1 :])
        except CommandError:
            return None
        return None if options.parameters else options
