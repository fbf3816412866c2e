"""The project uses American spelling."""

import re

import pytest

from tests.architecture.source_index import ROOT, files

BRITISH = re.compile(
    r"(?:behavi|col|fav|hon|neighb)our|centre|metre|(?:lic|def)ence|catalogue|acknowledgement"
    r"|(?:amort|initial|normal|optim|organ|recogn|serial|summar|synchron)is(?:e|ing|ation)"
    r"|analys(?:e\b|ed|ing)|(?:dia|labe|signa)ll(?:ed|ing)"
)
RELEASED = re.compile(r'cannot serialise|amortised\."|\.colour\b|colour: int')
"""An error of Redis's cjson, texts in COMMAND DOCS, and a key of `shoal top --json`."""


@pytest.mark.slow
def test_there_is_no_british_spelling() -> None:
    paths = [
        *ROOT.glob("*.md"),
        *(path for kind in ("md", "py", "pyx", "pxd", "pxi") for path in files(f"*.{kind}")),
    ]
    texts = {
        path: RELEASED.sub("", path.read_text().lower()) for path in paths if path.name != "test_spelling.py"
    }
    assert [(path.name, word) for path, text in texts.items() for word in BRITISH.findall(text)] == []
