"""The processes and files of a cluster or a standalone server that `shoal up` runs on this machine.

- state.py: cluster.json, through which later commands find the cluster. Start here.
- inventory.py, selection.py: all local servers, and the rule for which one a command means.
- target.py, current_run.py: how SHOAL_TARGET and `shoal run` take part in that rule.
- other_servers.py: advice for a user who means a server that the tool has not started.
- choice.py, startup.py, banner.py, summary.py: `shoal up` decides what to start, waits, and reports.
- nodes.py: starting, watching and stopping the server processes.
- unsaved.py: the nodes that must keep running, because they have the only copy of their data.
- single_nodes.py: restarting, adding or discarding one node.
- watchdog.py: stopping the nodes when `shoal up` is killed.
- ports.py, certificates.py, plug_ins.py: a node's ports, the files of `--tls`, and where its plug-ins are.
- default_ports.py: other ports for a new server whose default ones are taken.
- port_change.py: moving a stopped server to other ports.
- shared_port.py, voting.py: what keeps the URL, and a cluster of one or two shards, working after a kill.
- settings.py, directives.py: each node's configuration file, and the directives that override it.
- included.py, input_files.py: the files that directives include or name.
- hosts.py: the address that nodes listen on and announce, and its change.
- failed_start.py: making a folder new again after its first start has failed.
- storage.py, storage_switch.py: keeping a node's data when its persistence changes.
- membership.py: which nodes belong to the cluster now, and which have lost their files.
- folders.py: which files belong to the tool.
- log_files.py: reading and merging the nodes' logs.
- descriptions.py, client_settings.py: parts of the banner that other commands print too.

The processes themselves come from `cli/supervisor/`.
"""
