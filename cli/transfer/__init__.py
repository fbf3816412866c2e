"""The pipeline of `shoal import`, `restore` and `compare`: read keys, convert, and write or compare them.

- pipeline.py: batches flow from a source to a sink. Start here.
- sources.py, retries.py: connecting to a side, and which failures are waited out.
- router.py, dataset.py, clock.py: one side, a server or a cluster, which may reshard or fail over.
- selection.py, scan.py: listing its keys without missing one. coverage.py: warning if a scan proves little.
- formats.py, conversion.py, payload_writer.py: writing DUMP payloads in the format that the target reads.
- plain_strings.py: the faster way for short strings. request_limits.py: values that can never be sent.
- comparison.py: comparing keys.
- staging.py, stream_commands.py, without_dump.py: copying with the types' own commands.
- key_copier.py, key_restorer.py, verifier.py: the sinks of the three commands.
- importer.py: the steps of an import. key_writer.py writes its keys.
- journal.py, journal_files.py: what imports have copied.
- change_filter.py, copy_digests.py, lineage.py, orphans.py: what has changed or gone since an earlier run.
- conflicts.py, scratch.py: the keys that it has left out, on disk. import_outcome.py: its report.
- deletion.py: deleting unchanged keys. move.py: the last step of `shoal cli --cluster import`.
- memory_check.py, arrivals.py: whether the keys will fit, and which ones arrived.

This package may import `migration`, `values`, `topology`, `network` and `console`.
"""
