from __future__ import annotations

from collections.abc import Iterator

import pytest

from shoal.node import builtin_commands
from shoal.node.commands import registry
from shoal.node.dataset.types import module_values, value_type
from shoal.node.server.config import extensions
from shoal.node.server.config.config import DIRECTIVES

REGISTRIES = (
    registry.COMMANDS, registry.PLUG_INS, registry.PLUG_IN_NAMES, registry.PLUG_IN_VERSIONS, DIRECTIVES,
    value_type.VALUE_TYPES, module_values.VALUE_CLASSES, module_values.DATA_CLASSES, extensions.SUBSCRIBERS,
    extensions.TIMERS, extensions.INFO_FUNCTIONS, module_values.LAZY_TYPES,
)  # fmt: skip


@pytest.fixture(autouse=True)
def _forget_declarations() -> Iterator[None]:
    builtin_commands.load()
    for name in module_values.LAZY_TYPES:  # or one that a test imports would be forgotten too
        module_values.import_type(name)
    before = [each.copy() for each in REGISTRIES]
    yield
    for each, saved in zip(REGISTRIES, before, strict=True):
        each.clear()
        (each.update if isinstance(each, dict) else each.extend)(saved)
