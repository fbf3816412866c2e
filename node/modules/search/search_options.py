"""The options of FT.SEARCH."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.node.modules.search.index.places import METERS
from shoal.node.modules.search.options import (
    COMMON_READERS,
    COMMON_SWITCHES,
    Options,
    Readers,
    read_aliased,
    read_limit,
)
from shoal.node.modules.search.options_cache import OptionsCache
from shoal.node.modules.search.query.nodes import Node, Range
from shoal.node.modules.search.query.parser import circle
from shoal.node.modules.search.rows.layout import Layout
from shoal.node.modules.search.showing.expanding import read_format
from shoal.node.modules.search.showing.styles import Styles
from shoal.node.modules.search.words import Words, shown, to_number
from shoal.plugin import CommandError

MAX_FILTERS = 4096
MAX_RETURNED = 50_000


@dataclass(slots=True, eq=False)
class SearchOptions(Options):
    """The parsed options of an FT.SEARCH. Requests with the same options share one object."""

    offset: int = 0
    limit: int = 10
    has_limit: bool = False
    sort_by: bytes | None = None
    is_descending: bool = False
    returned: list[tuple[bytes, bytes]] | None = None
    """Each path and its name, or None for the whole document."""
    filters: tuple[Node, ...] = ()
    no_content: bool = False
    with_scores: bool = False
    with_payloads: bool = False
    with_sort_keys: bool = False
    with_count: bool = False
    explains_scores: bool = False
    expands_json: bool = False
    styles: Styles | None = None
    layout: Layout | None = None
    """For the index that was last searched with these options."""

    def read_limit(self, words: Words) -> None:
        self.offset, self.limit = read_limit(words)
        self.has_limit = True

    def read_sort(self, words: Words) -> None:
        """Read the field of SORTBY, and its optional direction."""
        if not words:
            raise CommandError("Bad SORTBY arguments")
        if self.sort_by is not None:
            raise CommandError("Multiple SORTBY steps are not allowed")
        self.sort_by = words.take("SORTBY").removeprefix(b"@")
        self.is_descending = not words.skip(b"ASC") and words.skip(b"DESC")
        if words.peek() == b"MAX":
            raise CommandError("SORTBY MAX is not supported by FT.SEARCH")

    def read_returned(self, words: Words) -> None:
        """Read the fields of RETURN, which may be repeated. `RETURN 0` means NOCONTENT."""
        self.returned = self.returned or []
        self.returned += read_aliased(words, "RETURN")
        self.no_content |= not self.returned
        if len(self.returned) > MAX_RETURNED:
            raise CommandError(f"RETURN has more than {MAX_RETURNED} fields")

    def read_style(self, words: Words) -> None:
        """Read the arguments of HIGHLIGHT or SUMMARIZE, whichever was the last word."""
        clause = words.previous().upper().decode()
        self.styles = self.styles or Styles()
        try:
            self.styles.read(clause, words)
        except CommandError:
            raise CommandError(f"Bad arguments for {clause}") from None

    def read_format(self, words: Words) -> None:
        self.expands_json = read_format(words)

    def read_filter(self, words: Words) -> None:
        """Read `field low high` after FILTER. A bound that begins with `(` is exclusive."""
        if len(words) < 3:
            raise CommandError("FILTER requires 3 arguments")
        field = words.take("FILTER")
        low = words.take("FILTER")
        high = words.take("FILTER")
        lowest = to_number(low.removeprefix(b"("))
        highest = to_number(high.removeprefix(b"("))
        if lowest is None or highest is None:
            raise CommandError(
                f"Bad lower range: {shown(low)}" if lowest is None else f"Bad upper range: {shown(high)}"
            )
        self._add_filter(Range(field, lowest, highest, low.startswith(b"("), high.startswith(b"(")))

    def read_geo_filter(self, words: Words) -> None:
        """Read `field longitude latitude radius unit` after GEOFILTER."""
        if len(words) < 5:
            raise CommandError("GEOFILTER requires 5 arguments")
        field = words.take("GEOFILTER")
        longitude, latitude, radius = map(words.number, ("<lon>", "<lat>", "<radius>"))
        if (unit := words.take("GEOFILTER")).lower() not in METERS:
            raise CommandError(f"Unknown distance unit {shown(unit)}")
        self._add_filter(circle(field, longitude, latitude, radius, unit))

    def _add_filter(self, node: Node) -> None:
        if len(self.filters) == MAX_FILTERS:
            raise CommandError(f"The query has more than {MAX_FILTERS} filters")
        self.filters += (node,)


_READERS: Readers = {
    **COMMON_READERS,
    b"LIMIT": SearchOptions.read_limit,
    b"SORTBY": SearchOptions.read_sort,
    b"RETURN": SearchOptions.read_returned,
    b"FILTER": SearchOptions.read_filter,
    b"GEOFILTER": SearchOptions.read_geo_filter,
    b"HIGHLIGHT": SearchOptions.read_style,
    b"SUMMARIZE": SearchOptions.read_style,
    b"FORMAT": SearchOptions.read_format,
}
_SWITCHES = {
    **COMMON_SWITCHES,
    b"NOCONTENT": "no_content",
    b"WITHSCORES": "with_scores",
    b"EXPLAINSCORE": "explains_scores",
    b"WITHPAYLOADS": "with_payloads",
    b"WITHSORTKEYS": "with_sort_keys",
    b"WITHCOUNT": "with_count",  # the count is always exact
    b"WITHOUTCOUNT": "with_count",
}


def _parse_options(*parts: tuple[bytes, ...]) -> SearchOptions:
    """Parse the words after the query. No option may span two of the `parts`."""
    options = SearchOptions()
    for words in parts:
        options.read(Words(words), _READERS, _SWITCHES)
    return options


options_of = OptionsCache(_parse_options).get
