"""`shoal down` reads from a node's log whether it must leave the node running."""

from pathlib import Path

from shoal.cli.local.state import LOG_FILE
from shoal.cli.local.unsaved import has_refused_to_exit

START = "* oO0OoO0OoO0Oo Shoal is starting oO0OoO0OoO0Oo\n"
REFUSAL = "# Errors trying to shut down the server. Check the logs for more information.\n"
RETRIES = "# Background AOF rewrite terminated with error: Input/output error\n" * 500


def test_a_refusal_counts_until_the_next_start(tmp_path: Path) -> None:
    (tmp_path / LOG_FILE).write_text(START + REFUSAL + RETRIES)
    assert has_refused_to_exit(tmp_path)
    (tmp_path / LOG_FILE).write_text(START + REFUSAL + START)
    assert not has_refused_to_exit(tmp_path)
