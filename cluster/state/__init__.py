"""What a node knows about the cluster. The rules change it through the `Context`.

Start with view.py, then context.py.

- The view: view, shards, names, invariants.
- Whether a node can serve: health.
- A step and its save: context, variables, saved, restoring, unsaved.
- Values that outlive a restart: handoff_records (slot migrations); markers and term_state (durable mode).
- The voters and the cluster record: voter_list, record.
- The part of the layout that the view holds: spec, bootstrap_plans, layout_status.
- Events for operators: history, changes.
"""
