"""Only the arbiter decides whether a job on the whole dataset may run beside another."""

from __future__ import annotations

import ast
from pathlib import Path

from tests.architecture.source_index import ROOT

JOB_MODULES = (
    "runtime/node.py",
    "runtime/drain.py",
    "runtime/shutdown.py",
    "runtime/disk/*.py",
    "server/commands/debug.py",
    "server/commands/migrate.py",
    "server/commands/persistence.py",
    "server/cluster/migration/snapshots.py",
    "server/replication/full_sync_*.py",
)
GATES = {"is_script_suspended", "is_suspended", "loading", "migrating_keys"}
"""The attributes that show a script, a load or MIGRATE without the arbiter."""
MAY_READ_GATES = {
    "runtime/disk/aof_loader.py": "waits for a script that it has replayed itself",
    "runtime/disk/loading.py": "the same, and reports its own progress",
    "runtime/disk/disk_monitor.py": "has no timeout at startup",
}

REPORTS = {"is_running", "is_starting", "is_saving", "is_writing_file", "has_work"}
"""What the arbiter reports about running jobs. Whether one may start is `may_start`."""
MAY_READ_REPORTS = {
    "server/commands/monitoring/info_persistence.py": "INFO",
    "server/commands/persistence.py": "BGSAVE CANCEL",
    "server/obligations.py": "whether the AOF can still be completed",
    "server/persistence/rdb_state.py": "INFO, for a full sync that is being saved",
    "server/replication/full_sync_receiver.py": "its own job",
    "server/server.py": "whether the node may become idle",
    "runtime/disk/aof_appender.py": "no-appendfsync-on-rewrite",
    "runtime/disk/boot_note.py": "whether the AOF awaits its repair",
    "runtime/disk/disk_monitor.py": "whether to probe the disk",
}
NODE = ROOT / "node"


def attributes(path: Path) -> list[ast.Attribute]:
    tree = ast.parse(path.read_text(encoding="utf-8"))
    return [node for node in ast.walk(tree) if isinstance(node, ast.Attribute)]


def test_the_modules_that_run_jobs_do_not_look_for_scripts_loads_or_migrate() -> None:
    paths = [path for pattern in JOB_MODULES for path in NODE.glob(pattern)]
    readers = {path for path in paths if any(node.attr in GATES for node in attributes(path))}
    assert {path.relative_to(NODE).as_posix() for path in readers} == set(MAY_READ_GATES)


def test_no_module_builds_its_own_conflicts_from_the_running_jobs() -> None:
    paths = [path for path in NODE.rglob("*.py") if "arbiter" in path.read_text(encoding="utf-8")]
    readers = {
        path.relative_to(NODE).as_posix()
        for path in paths
        for node in attributes(path)
        if node.attr in REPORTS and ast.unparse(node.value).endswith("arbiter")
    }
    assert readers == set(MAY_READ_REPORTS)
