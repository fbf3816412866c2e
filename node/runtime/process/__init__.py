"""Process-wide services. Each module is small and can be read alone; `startup.py` sets them up.

- Time and diagnostics: `clock.py`, `log.py`, `crash_report.py`, `blocking_io.py`.
- Memory: `heap.py` (in use), `memory.py` (resident), `trimming.py`, `defragmentation.py`,
  `garbage_collector.py`, `oom_score.py`.
- Running as a service: `daemon.py`, `systemd.py`, `title.py`, `file_limit.py`.
- Commands from other packages: `plug_ins.py`.
- Files that move while the node runs: `installation.py`, `held_file.py`, `working_directory.py`.

May import the pure packages. From the rest of `runtime`, it takes only `IdleMode` and two errors of `disk`.
"""
