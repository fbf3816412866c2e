from __future__ import annotations

from collections.abc import Iterator

import pytest

from shoal.node.implementation import IS_COMPILED
from tests.unit.implementations import reference


@pytest.fixture(scope="package")
def pure() -> Iterator[reference.Reference]:
    if not IS_COMPILED:
        pytest.skip("needs the compiled implementation")
    with reference.start() as started:
        yield started
