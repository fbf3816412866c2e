"""A start without a plug-in does not cost the data that it has stored outside of keys."""

from __future__ import annotations

import shutil

import pytest

from tests.processes.nodes import running_node, wait_until

pytestmark = pytest.mark.processes

NOTE = """
from shoal import plugin

@plugin.data_type("last-note")
class Note(plugin.ModuleData):
    text = b""
    def is_empty(self):
        return not self.text
    def commands(self):
        yield b"NOTE", self.text
    def save(self):
        yield self.text
    @classmethod
    def load(cls, items):
        note = cls()
        note.text = yield from items.string()
        return note

@plugin.command(
    "NOTE", arity=2, flags=plugin.Flag.WRITE, group="module", since="1.0.0", complexity="O(1)", summary="Set"
)
def replace(call, text):
    note = call.module_data(Note)
    earlier, note.text = note.text, text
    call.module_data_changed()
    return earlier
"""


def write_files(node):
    """Replace the snapshot and the AOF's base."""
    node.ask("SAVE")
    node.ask("BGREWRITEAOF")
    wait_until(lambda: node.info()["aof_rewrite_in_progress"] == "0", "the AOF is rewritten")


@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_a_file_that_loads_in_part_is_kept_once(tmp_path, monkeypatch, appendonly):
    (tmp_path / "note.py").write_text(NOTE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with running_node(tmp_path, "--appendonly", appendonly, "--load-commands", "note") as node:
        node.ask("NOTE", "kept")
        write_files(node)
        node.kill()
    with running_node(tmp_path, "--appendonly", appendonly) as node:
        node.kill()
        first, second = (node.directory / f"dump.rdb.kept-{number}" for number in (1, 2))
        assert first.stat().st_nlink == 1, "a file that is written in place would change its copy"
        first.rename(second)
        node.start()
        write_files(node)
        assert node.info()["rdb_kept_copies"] == "1"
        node.kill()
    shutil.move(second, node.directory / "dump.rdb")
    with running_node(tmp_path, "--load-commands", "note") as node:
        assert node.ask("NOTE", "next") == "kept"
        assert "rdb_kept_copies" not in node.info()
