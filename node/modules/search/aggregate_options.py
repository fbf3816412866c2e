"""Parses the options of FT.AGGREGATE into stages, and works out which fields they need from the documents."""

from __future__ import annotations

from collections.abc import Container
from random import Random

from shoal.node.modules.search.aggregation.cursors import DEFAULT_COUNT, MAX_IDLE_MS
from shoal.node.modules.search.aggregation.expressions import Expression, parse_expression
from shoal.node.modules.search.aggregation.pipeline import (
    DEFAULT_SORTED_ROWS,
    Apply,
    Arrange,
    Filter,
    Group,
    Stage,
)
from shoal.node.modules.search.aggregation.reducers import parse_reducer
from shoal.node.modules.search.options import (
    COMMON_READERS,
    COMMON_SWITCHES,
    Options,
    Readers,
    read_aliased,
    read_limit,
)
from shoal.node.modules.search.words import Words, bad_arguments, shown
from shoal.plugin import CommandError

MAX_STAGES = 128
"""Each GROUPBY can nest arrays one level deeper, so this also bounds their depth."""
MAX_SORT_KEYS = 8

_NOT_IN_PIPELINE = "Property `%s` not loaded nor in pipeline"


class AggregateOptions(Options):
    adds_scores = loads_all = with_count = False
    cursor: tuple[int, int] | None = None
    """The rows per read, and the milliseconds that it may be idle."""

    def __init__(self, words: Words, rng: Random) -> None:
        self._rng = rng
        self.loads: dict[bytes, bytes] = {}
        """The path or field that gives each name."""
        self.stages: list[Stage] = []
        self._computed: set[bytes] = set()
        self._is_grouped = False
        self._unresolved: dict[bytes, str] = {}
        """Names that must come from the documents, with the error if they do not."""
        self.read(words, _READERS, _SWITCHES)
        if len(self.stages) > MAX_STAGES:
            raise CommandError(f"The pipeline has more than {MAX_STAGES} steps")
        arranged = [stage for stage in self.stages if isinstance(stage, Arrange)]
        if arranged and arranged[-1].limit is None:
            arranged[-1].limit = DEFAULT_SORTED_ROWS

    def resolve(self, schema: Container[bytes], provided: Container[bytes]) -> None:
        """Load the fields of the schema that the stages use. The query itself gives those in `provided`."""
        for name, error in self._unresolved.items():
            if name in self.loads or name in provided:
                continue
            if name not in schema and not self.loads_all:
                raise CommandError(error % shown(name))
            self.loads[name] = name

    def _use(self, word: bytes, error: str) -> bytes:
        name = word.removeprefix(b"@")
        if name not in self._computed:
            if self._is_grouped:
                raise CommandError(error % shown(name))
            self._unresolved.setdefault(name, error)
        return name

    def _expression(self, text: bytes) -> Expression:
        expression = parse_expression(text)
        for name in expression.names:
            self._use(name, _NOT_IN_PIPELINE)
        return expression

    def read_load(self, words: Words) -> None:
        if self._is_grouped:
            raise CommandError("LOAD cannot be applied after projectors or reducers")
        if words.skip(b"*"):
            self.loads_all = True
            return
        for path, name in read_aliased(words, "LOAD"):
            self.loads[name.removeprefix(b"@")] = path.removeprefix(b"@")

    def read_apply(self, words: Words) -> None:
        text = words.take("APPLY")
        stage = Apply(self._expression(text), words.take("AS") if words.skip(b"AS") else text)
        self.stages.append(stage)
        self._computed.add(stage.name)

    def read_filter(self, words: Words) -> None:
        self.stages.append(Filter(self._expression(words.take("FILTER"))))

    def read_group(self, words: Words) -> None:
        stage = Group([], {})
        for word in words.counted("GROUPBY"):
            if not word.startswith(b"@"):
                raise bad_arguments(
                    "GROUPBY", f"Unknown property `{shown(word)}`. Did you mean `@{shown(word)}`?"
                )
            stage.names.append(self._use(word, "No such property `%s`"))
        while words.skip(b"REDUCE"):
            kind = words.take("REDUCE")
            arguments = words.counted(shown(kind))
            generated = b"__generated_alias" + kind + b",".join(word.lstrip(b"@") for word in arguments)
            name = words.take("AS") if words.skip(b"AS") else generated.lower()
            if name in stage.reducers or name in stage.names:
                raise CommandError(f"Property `{shown(name)}` specified more than once")
            stage.reducers[name] = parse_reducer(kind, arguments, self._use_in_reducer, self._rng)
        self.stages.append(stage)
        self._computed, self._is_grouped = {*stage.names, *stage.reducers}, True

    def _use_in_reducer(self, word: bytes) -> bytes:
        return self._use(word, "Property `%s` not present in document or pipeline")

    def read_sort(self, words: Words) -> None:
        keys: list[tuple[bytes, bool]] = []
        for word in words.counted("SORTBY"):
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
        else:
            self.stages.remove(stage)  # as in Redis, a LIMIT before a SORTBY applies after it
        self.stages.append(stage)
        stage.keys = keys
        if words.skip(b"MAX"):
            stage.limit = words.count("MAX") or None

    def read_limit(self, words: Words) -> None:
        stage = self._open_arrangement()
        if stage is None:
            self.stages.append(stage := Arrange())
        stage.offset, stage.limit = read_limit(words)

    def _open_arrangement(self) -> Arrange | None:
        """Return the last SORTBY or LIMIT, unless a later stage changes the number of rows."""
        last = next((stage for stage in reversed(self.stages) if not isinstance(stage, Apply)), None)
        return last if isinstance(last, Arrange) else None

    def read_cursor(self, words: Words) -> None:
        count, idle_ms = DEFAULT_COUNT, MAX_IDLE_MS
        while words.peek() in (b"COUNT", b"MAXIDLE"):
            if words.keyword() == b"COUNT":
                count = words.count("COUNT", 1)
            else:
                idle_ms = min(words.count("MAXIDLE", 1), MAX_IDLE_MS)
        self.cursor = count, idle_ms


_READERS: Readers = {
    **COMMON_READERS,
    b"LOAD": AggregateOptions.read_load,
    b"APPLY": AggregateOptions.read_apply,
    b"FILTER": AggregateOptions.read_filter,
    b"GROUPBY": AggregateOptions.read_group,
    b"SORTBY": AggregateOptions.read_sort,
    b"LIMIT": AggregateOptions.read_limit,
    b"WITHCURSOR": AggregateOptions.read_cursor,
}
_SWITCHES = {
    **COMMON_SWITCHES,
    b"ADDSCORES": "adds_scores",
    b"WITHCOUNT": "with_count",  # the count is always exact
    b"WITHOUTCOUNT": "with_count",
}
