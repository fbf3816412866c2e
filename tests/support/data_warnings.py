"""The rule that status 0 means a complete and right result, as a check of the tool's output.

Every runner of the tool applies it. tests/architecture/test_warnings.py checks the source in the same way.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

LOSS = re.compile(
    r"\b(lost|loss of (writes|keys|data)|missing|have missed|lacks?|left out|leaving out|(not|were) copied"
    r"|incomplete|stale|outdated|brings? back|revived|undone|evicted|will evict|will not fit|killed"
    r"|own moment|ignoring|skipped|skipping|dropped|were not restored)\b",
    re.IGNORECASE,
)
_DATA = re.compile(
    r"\b(keys?|writes?|data|values?|databases?|snapshots?|AOFs?|backups?|librar\w+|functions|index\w*|series"
    r"|users|saved)\b|will not fit",
    re.IGNORECASE,
)
_NOT_ITS_OWN_RESULT = {
    "why",  # it lists the losses of the last day, which must not fail it after they have been dealt with
    "logs",  # these print what nodes, keys or other programs say
    "cli",
    "run",
}
_REPAIRS = {"fix", "check-aof"}
"""They first print the errors that they then repair."""


def is_about_lost_data(warning: str) -> bool:
    """Whether a sentence of it speaks of data, and of a loss. A lost node alone is no lost data."""
    if warning.startswith("The nodes differ in"):  # settings, for which `shoal check --strict` fails
        return False
    return any(LOSS.search(each) and _DATA.search(each) for each in warning.split(". "))


def check_status(arguments: Sequence[str], status: int, output: str) -> None:
    """Fail if a run of the tool has hidden a problem behind status 0, or its JSON contradicts its status."""
    command = arguments[0] if arguments else ""
    if "--cluster" in arguments[:-1]:
        command = arguments[arguments.index("--cluster") + 1]
    if command in _NOT_ITS_OWN_RESULT or status not in (0, 1):
        return
    warnings = re.findall(r"^\[WARNING\] (.*)", output, re.MULTILINE)
    errors = re.findall(r"^\[ERR\] (.*)", output, re.MULTILINE)
    if output.startswith('{\n  "ok": '):
        document, end = json.JSONDecoder().raw_decode(output)
        is_only_document = not output[end:].strip()
        assert not is_only_document or document["ok"] == (status == 0), f"status {status} for {output}"
        warnings = document["warnings"]
    if status == 0:
        assert command in _REPAIRS or not errors, f"shoal {command} exited with 0 after: {errors}"
        losses = list(filter(is_about_lost_data, warnings))
        assert not losses, f"shoal {command} exited with 0, but warned of: {losses}"
