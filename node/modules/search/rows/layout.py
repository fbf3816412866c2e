"""Which fields and distances the rows of FT.SEARCH have."""

from __future__ import annotations

from collections.abc import Sequence
from weakref import ref

from shoal.node.modules.search.documents import source_of
from shoal.node.modules.search.schema.definition import Definition
from shoal.node.modules.search.words import exact, rounded

KEY_NAME = b"__key"


class Layout:
    """What the rows of a search show, worked out once for its options and an index.

    It is kept with the options, so it must not keep a dropped definition alive.
    """

    def __init__(
        self,
        definition: Definition,
        distances: list[bytes],
        returned: Sequence[tuple[bytes, bytes]] | None,
        sort_by: bytes | None,
        *,
        with_payloads: bool,
        expands_json: bool,
    ) -> None:
        """Resolve the paths and names of RETURN, which are in `returned`. None stands for whole documents.

        `distances` are the names under which the query's vector searches give their distances.
        """
        self._definition = ref(definition)
        self._all_distances = distances
        self.is_json = definition.is_json
        self.is_whole = returned is None
        self.hidden = definition.hidden_fields
        self.payload_field = definition.payload_field
        self.show_distance = exact if expands_json else rounded
        self.leader = (
            definition.by_name.get(sort_by)
            if sort_by is not None and self.is_whole and not self.is_json
            else None
        )
        """The field of SORTBY, if it moves to the front of a whole hash."""
        if returned is None:
            # A whole JSON document is one value, so the field of SORTBY is shown next to it.
            is_added = definition.is_json and sort_by in definition.by_name
            returned = [(sort_by, sort_by)] if sort_by and is_added else []
        else:
            distances = list(filter({path for path, _ in returned}.__contains__, distances))
        self.distances = dict.fromkeys(distances)
        fields = {}
        for path, name in returned:
            if path not in self.distances and (source := source_of(definition, path)):
                fields[name] = name, *source
            elif path == KEY_NAME:
                fields[name] = name, path, False
        self.fields = [each for each in fields.values() if each[1] not in definition.hidden_fields]
        """The name and path of each, and whether it is a number."""
        self.needs_documents = self.is_whole or bool(self.fields) or with_payloads

    def is_for(self, definition: Definition, distances: list[bytes]) -> bool:
        """Whether this cached layout was made for this very definition, and these names of distances."""
        return self._definition() is definition and self._all_distances == distances
