"""Which fields and distances the rows of FT.SEARCH have."""

from __future__ import annotations

from collections.abc import Sequence
from weakref import ref

from shoal.node.modules.search.documents import source_of
from shoal.node.modules.search.schema.definition import Definition
from shoal.node.modules.search.words import exact, rounded

KEY_NAME = b"__key"


class Layout:
    """It is kept with the options, so it must not keep a dropped definition alive."""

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
        self._definition, self._all_distances = ref(definition), distances
        self.is_json, self.is_whole, self.hidden = (
            definition.is_json,
            returned is None,
            definition.hidden_fields,
        )
        self.payload_field = definition.payload_field
        self.show_distance = exact if expands_json else rounded
        self.leader = (
            definition.by_name.get(sort_by)
            if sort_by is not None and self.is_whole and not self.is_json
            else None
        )
        """The field that moves to the front."""
        if returned is None:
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
        return self._definition() is definition and self._all_distances == distances
