"""Parses the options of FT.AGGREGATE into stages, and works out which fields they need from the documents.

The stages are in `aggregation/`. `Arrange` does SORTBY, LIMIT or both. `Reveal` is internal: it replaces a
value that was taken from the index, where it may be in lower case, with the document's own.
"""

from __future__ import annotations

import sys
from collections.abc import Container, Hashable, Sequence
from copy import copy
from dataclasses import replace
from itertools import takewhile
from typing import Any, Self, cast

from shoal.node.modules.search.aggregation.cursors import DEFAULT_COUNT
from shoal.node.modules.search.aggregation.expressions import Expression, parse_expression
from shoal.node.modules.search.aggregation.functions import MATCHED_TERMS
from shoal.node.modules.search.aggregation.grouping import Group
from shoal.node.modules.search.aggregation.pipeline import HIDDEN, Apply, Filter, Reveal, Stage
from shoal.node.modules.search.aggregation.reducers import parse_reducer
from shoal.node.modules.search.aggregation.sorting import DEFAULT_SORTED_ROWS, Arrange
from shoal.node.modules.search.options import (
    COMMON_READERS,
    COMMON_SWITCHES,
    Options,
    Readers,
    read_aliased,
    read_limit,
)
from shoal.node.modules.search.schema.definition import NUMERIC, Definition
from shoal.node.modules.search.showing.expanding import read_format
from shoal.node.modules.search.words import Words, bad_arguments, shown
from shoal.plugin import Budget, CommandError

KEY = b"__key"
SCORE = b"__score"

MAX_STAGES = 128
"""Each GROUPBY can nest arrays one level deeper, so this also bounds their depth."""
MAX_SORT_KEYS = 8
MAX_TOKENS = 20_000
"""Of the whole pipeline, which is parsed without a pause. A long text counts once for each 64 bytes."""

_NOT_IN_PIPELINE = "Property `%s` not loaded nor in pipeline"


class AggregateOptions(Options):
    """The parsed options and stages of an FT.AGGREGATE.

    Requests share these. `aggregate_plan.py` resolves a copy for each schema.
    """

    adds_scores = loads_all = with_count = with_scores = with_sort_keys = no_content = needs_terms = False
    expands_json = False
    largest_limit = 0
    cursor: tuple[int, int] | None = None
    """The rows per read, and the milliseconds that it may be idle."""

    def __init__(self, *parts: Sequence[bytes]) -> None:
        """Parse the words after the query. No option may span two of the `parts`."""
        super().__init__()
        self.plans: dict[Hashable, Any] = {}
        """The latest plans, by all else that they depend on."""
        self._size = Budget(work=MAX_TOKENS, error=f"The pipeline has more than {MAX_TOKENS} tokens")
        self.loads: dict[bytes, bytes] = {}
        """The path or field that gives each name."""
        self.implied: set[bytes] = set()
        """The names that stages use before any LOAD. A SORTABLE field then has the value that it sorts by."""
        self.stages: list[Stage] = []
        self.computed: set[bytes] = set()
        """The names that a reply shows even where they are null."""
        self.is_grouped = False
        self._unresolved: dict[bytes, str] = {}
        """Names that must come from the documents, with the error if they do not."""
        self.places: dict[bytes, int] = {}
        """A row has its fields in the order of their first mention, after those that the query gives."""
        for words in parts:
            self._read_all(words)
        arranged = [stage for stage in self.stages if isinstance(stage, Arrange)]
        if arranged and arranged[-1].limit is None:
            arranged[-1].limit = DEFAULT_SORTED_ROWS

    def _read_all(self, arguments: Sequence[bytes]) -> None:
        self.read(Words(arguments), _READERS, _SWITCHES)

    def copied(self) -> Self:
        """Return a copy for `resolve` to change. Of the stages, it changes only `Arrange` and `Reveal`."""
        options = copy(self)
        options.plans = {}
        options.loads = self.loads.copy()
        options.implied = self.implied.copy()
        options.stages = [
            replace(each) if isinstance(each, Arrange | Reveal) else each for each in self.stages
        ]
        return options

    def final_arrangements(self) -> list[Arrange]:
        """Return each SORTBY and LIMIT that no GROUPBY follows."""
        stages = takewhile(lambda stage: not isinstance(stage, Group), reversed(self.stages))
        return [stage for stage in stages if isinstance(stage, Arrange)][::-1]

    def resolve(self, definition: Definition, provided: Container[bytes]) -> None:
        """Load the fields of the schema that the stages use. The query itself gives those in `provided`."""
        # A name that the query gives needs no load, unless it is an alias for another path.
        self.loads = {name: path for name, path in self.loads.items() if name != path or name not in provided}
        for name, error in self._unresolved.items():
            if name in self.loads or name in provided:
                continue
            if name not in definition.by_name and not self.loads_all:
                raise CommandError(error % shown(name))
            self.loads[name] = name
            if definition.is_json:
                self.implied.add(name)  # there, LOAD * does not load single fields
        if self.is_grouped:
            # After GROUPBY, a loaded field is gone unless some stage has used it.
            self.loads = {name: path for name, path in self.loads.items() if name in self._unresolved}
        else:
            self.places = {name: place for name, place in self.places.items() if name not in provided}
        for reveal in [each for each in self.stages if isinstance(each, Reveal)]:
            reveal.names = [name for name in reveal.names if self._hides(name, definition)]
        self.stages = [each for each in self.stages if not isinstance(each, Reveal) or each.names]
        # A FILTER changes the total count, so a later LIMIT must not stop pulling rows through it.
        has_filter = False
        for stage in self.stages:
            has_filter |= isinstance(stage, Filter)
            if isinstance(stage, Arrange):
                stage.reads_all = has_filter

    def _hides(self, name: bytes, definition: Definition) -> bool:
        """Return whether the value in the index can differ from the one that LOAD gives.

        If so, the document's value is loaded into a hidden column, for a `Reveal` stage. If not, the name no
        longer counts as implied.
        """
        field = definition.by_name.get(name)
        if field is None:
            differs = False
        elif definition.is_json:
            # The index has only a path's first number or string.
            differs = field.kind == NUMERIC or b"SORTABLE" in field.flags
        else:
            # Without UNF, the index has a SORTABLE string case-folded.
            differs = field.kind != NUMERIC and b"SORTABLE" in field.flags and b"UNF" not in field.flags
        if differs:
            self.loads[HIDDEN + name] = name
            return True
        self.implied.discard(name)
        return False

    def _add(self, stage: Stage) -> None:
        """Append a stage, within `MAX_STAGES`. A `Reveal` does not count: no client has written it."""
        self.stages.append(stage)
        if (
            len(self.stages) > MAX_STAGES
            and sum(type(each) is not Reveal for each in self.stages) > MAX_STAGES
        ):
            raise CommandError(f"The pipeline has more than {MAX_STAGES} steps")

    def _counted(self, words: Words, option: str) -> Sequence[bytes]:
        """Read a count and that many words, and charge them to `MAX_TOKENS`."""
        some = words.counted(option)
        self._size.spend(len(some) + 2)
        self._size.spend(0, sum(map(len, some)))
        return some

    def _mention(self, name: bytes) -> None:
        """Give a name the next place in a row, unless it has one."""
        if name.startswith(b"\0"):  # such names are those of our own columns
            raise CommandError("The name of a property cannot begin with a null byte")
        self.places.setdefault(name, len(self.places))

    def _use(self, word: bytes, error: str) -> bytes:
        """Record that a stage reads a property, and return its name without `@`.

        Unless an earlier stage computes it, it must come from the documents, which is impossible after
        GROUPBY. `error` is the text for that case, with `%s` for the name.
        """
        self._mention(name := word.removeprefix(b"@"))
        if name not in self.computed:
            if self.is_grouped:
                raise CommandError(error % shown(name))
            self._unresolved.setdefault(name, error)
            if name not in self.loads and not self.loads_all:
                self.implied.add(name)
        return name

    def _expression(self, text: bytes) -> Expression:
        """Parse the expression of APPLY or FILTER, and record the properties that it reads."""
        self._size.spend(0, len(text))
        expression = parse_expression(text)
        self._size.spend(expression.token_count)
        for name in expression.names:
            if name == MATCHED_TERMS:
                self.needs_terms |= not self.is_grouped
            else:
                self._use(name, _NOT_IN_PIPELINE)
        return expression

    def read_load(self, words: Words) -> None:
        """Read the arguments of LOAD: `*`, or a counted list of `path [AS name]`."""
        if self.is_grouped:
            raise CommandError("LOAD cannot be applied after projectors or reducers")
        if words.skip(b"*"):
            self.loads_all = True
            self._size.spend(2 + len(self._unresolved))
            for name in self._unresolved:
                self._load(name, name)
            return
        paths = self._counted(words, "LOAD")
        for path, name in read_aliased(Words([b"%d" % len(paths), *paths]), "LOAD"):
            self._load(name.removeprefix(b"@"), path.removeprefix(b"@"))

    def _load(self, name: bytes, path: bytes) -> None:
        """Record that `path` is loaded as `name`.

        If an earlier stage has taken that field from the index, a `Reveal` stage switches to the document's
        value from here on.
        """
        if name in self.loads:  # the first wins
            return
        self._mention(name)
        if name in self.implied and name not in self.computed and name == path:
            if not self.stages or type(self.stages[-1]) is not Reveal:
                self._add(Reveal())
            cast(Reveal, self.stages[-1]).names.append(name)
        else:
            self.implied.discard(name)
        self.loads[name] = path

    def read_apply(self, words: Words) -> None:
        """Read `expression [AS name]` after APPLY. Without a name, the expression's text is the name."""
        text = words.take("APPLY/FILTER")
        if (is_named := words.skip(b"AS")) and not words:
            raise CommandError("AS needs argument")
        stage = Apply(self._expression(text), words.take("AS") if is_named else text)
        self._add(stage)
        self._mention(stage.name)
        self.computed.add(stage.name)

    def read_filter(self, words: Words) -> None:
        self._add(Filter(self._expression(words.take("APPLY/FILTER"))))

    def read_group(self, words: Words) -> None:
        """Read the properties of GROUPBY and its REDUCE clauses. Only these are in the rows afterwards."""
        stage = Group([], {})
        for word in self._counted(words, "GROUPBY"):
            if not word.startswith(b"@"):
                raise bad_arguments(
                    "GROUPBY", f"Unknown property `{shown(word)}`. Did you mean `@{shown(word)}`?"
                )
            stage.names.append(self._use(word, "No such property `%s`"))
        while words.skip(b"REDUCE"):
            kind = words.take("REDUCE")
            arguments = self._counted(words, shown(kind))
            generated = b"__generated_alias" + kind + b",".join(word.lstrip(b"@") for word in arguments)
            name = words.take("AS") if words.skip(b"AS") else generated.lower()
            if name in stage.reducers or name in stage.names:
                raise CommandError(f"Property `{shown(name)}` specified more than once")
            stage.reducers[name] = parse_reducer(kind, arguments, self._use_in_reducer)
        self._add(stage)
        self.places.clear()
        for name in (*stage.names, *stage.reducers):
            self._mention(name)
        self.computed = set(self.places)
        self.is_grouped = True

    def _use_in_reducer(self, word: bytes) -> bytes:
        return self._use(word, "Property `%s` not present in document or pipeline")

    def read_sort(self, words: Words) -> None:
        """Read the arguments of SORTBY: counted properties, each with an optional direction, and MAX."""
        keys: list[tuple[bytes, bool]] = []
        for word in self._counted(words, "SORTBY"):
            if word.startswith(b"@"):
                keys.append((self._use(word, "Property `%s` not loaded nor in schema"), False))
            elif keys and word.upper() in (b"ASC", b"DESC"):
                keys[-1] = keys[-1][0], word.upper() == b"DESC"
            else:
                raise CommandError(f"MISSING ASC or DESC after sort field ({shown(word)})")
        if len(keys) > MAX_SORT_KEYS:
            raise CommandError(f"Cannot sort by more than {MAX_SORT_KEYS} fields")
        stage = self._open_arrangement()
        if stage is None or stage.keys:
            stage = Arrange()
        else:  # as in Redis, a LIMIT before a SORTBY applies after it
            self.stages = [each for each in self.stages if each is not stage]
        self._add(stage)
        stage.keys = keys
        if words.skip(b"MAX"):
            most = words.count("MAX") or None
            stage.limit = 0 if stage.limit == 0 else most  # LIMIT 0 0 asks only for the count

    def read_limit(self, words: Words) -> None:
        """Read LIMIT's offset and count into the preceding SORTBY or LIMIT, or else into a new stage."""
        self._size.spend(3)
        stage = self._open_arrangement()
        if stage is None:
            self._add(stage := Arrange())
        stage.offset, stage.limit = read_limit(words)
        self.largest_limit = max(self.largest_limit, stage.limit)

    def _open_arrangement(self) -> Arrange | None:
        """Return the last SORTBY or LIMIT, unless a later stage changes the number of rows."""
        last = next((stage for stage in reversed(self.stages) if not isinstance(stage, Apply | Reveal)), None)
        return last if isinstance(last, Arrange) else None

    def read_cursor(self, words: Words) -> None:
        """Read the COUNT and MAXIDLE that may follow WITHCURSOR."""
        count = DEFAULT_COUNT
        idle_ms = sys.maxsize
        while words.peek() in (b"COUNT", b"MAXIDLE"):
            if words.keyword() == b"COUNT":
                count = words.count("COUNT", 1)
            else:
                idle_ms = words.count("MAXIDLE", 1)
        self.cursor = count, idle_ms

    def read_format(self, words: Words) -> None:
        self.expands_json = read_format(words)


STAGE_READERS: Readers = {
    b"LOAD": AggregateOptions.read_load,
    b"APPLY": AggregateOptions.read_apply,
    b"FILTER": AggregateOptions.read_filter,
    b"GROUPBY": AggregateOptions.read_group,
    b"SORTBY": AggregateOptions.read_sort,
    b"LIMIT": AggregateOptions.read_limit,
    b"FORMAT": AggregateOptions.read_format,
    b"WITHCURSOR": AggregateOptions.read_cursor,
}
_READERS: Readers = {**COMMON_READERS, **STAGE_READERS}
_SWITCHES = {
    **COMMON_SWITCHES,
    b"ADDSCORES": "adds_scores",
    b"WITHSCORES": "with_scores",
    b"WITHSORTKEYS": "with_sort_keys",
    b"NOCONTENT": "no_content",
    b"WITHCOUNT": "with_count",  # the count is always exact
    b"WITHOUTCOUNT": "with_count",
}
