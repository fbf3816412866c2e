"""Only `support/error_texts.py` recognizes another server's error by its wording."""

from __future__ import annotations

import re

from tests.architecture.source_index import PRODUCT, files

_TEXT_MATCH = re.compile(
    r'"[^"]*[a-z]{3}[^"]*" (not )?in (str\((error|reply|problem)\)|error\b)'
    r'|startswith\(\(?b?"-?ERR [A-Za-z]'
)


def test_no_other_module_matches_the_words_of_an_error() -> None:
    found = [
        f"{path}: {line.strip()}"
        for path in files("*.py", PRODUCT)
        for line in path.read_text().splitlines()
        if "ERR " in line or " in " in line
        if _TEXT_MATCH.search(line)
    ]
    assert found == [], "use the error's code, or add a KnownError"
