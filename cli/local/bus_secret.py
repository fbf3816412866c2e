"""The `cluster-secret` that `shoal up` gives to a cluster that is meant to be closed to strangers.

Neither a password nor protected mode covers the cluster bus. The secret is random, so it reveals nothing of
the password, and stays when that changes. It is in each server.conf, from which later nodes get it.

Nodes with and without a secret cannot talk. So a cluster gets one only while all of its nodes are stopped.
"""

from __future__ import annotations

import secrets
from dataclasses import replace
from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.local.certificates import LOCAL_NAMES
from shoal.cli.local.directives import effective_values, given_values
from shoal.cli.local.included import ConfigReader, lines_in
from shoal.cli.local.membership import read_membership
from shoal.cli.local.nodes import ServerCommand
from shoal.cli.local.settings import change_settings, quote, remove_setting
from shoal.cli.local.state import SETTINGS_FILE, LocalCluster, node_directory, writing_to
from shoal.cli.network.client import Credentials
from shoal.cli.supervisor.processes import is_shoal

DIRECTIVE = "cluster-secret"
_GENERATED = "up-"
"""The prefix of the secrets that the tool has made, and so may remove."""


def protect_bus(
    directory: Path, cluster: LocalCluster, command: ServerCommand, credentials: Credentials, printer: Printer
) -> ServerCommand:
    """Give all stopped nodes one secret if they need it. Returns the command with it, for new nodes.

    A value that the user has chosen stays, even an empty one.
    """
    node_dirs = [node_directory(directory, port) for port in cluster.ports]
    if cluster.standalone or DIRECTIVE in given_values(
        node_dirs[0], command.directives, command.include_folder
    ):
        return command
    files = [each / SETTINGS_FILE for each in node_dirs if cluster.formed and (each / SETTINGS_FILE).exists()]
    saved = {file: ConfigReader(file.parent).read(lines_in(file)).values.get(DIRECTIVE) for file in files}
    is_needed = bool(credentials.password) or any(_is_closed(cluster, each, command) for each in node_dirs)
    if not is_shoal(command.program):
        with writing_to(directory):
            for file, words in saved.items():
                if words and words[0].startswith(_GENERATED):
                    remove_setting(file, DIRECTIVE)  # Redis and Valkey would not start with it
        if is_needed and not cluster.tls:
            printer.warning(f"The cluster bus of {command.program[0]} admits anyone. Only --tls closes it.")
        return command
    words = next(filter(None, saved.values()), None)
    if words is None:
        if not is_needed:
            return command
        if unmanaged := read_membership(directory, cluster).unmanaged:
            printer.warning(
                f"The cluster bus admits anyone, because shoal up cannot give node {next(iter(unmanaged))} "
                f"a secret. Set one on all nodes: shoal call CONFIG SET {DIRECTIVE} SECRET, and save it."
            )
            return command
        words = [_GENERATED + secrets.token_hex(24)]
    setting = {DIRECTIVE: " ".join(map(quote, words))}
    with writing_to(directory):
        for file in files:
            if saved[file] is None:  # an interrupted start may have reached only some
                change_settings(file, setting)
    return replace(command, settings={**command.settings, **setting})


def _is_closed(cluster: LocalCluster, node_dir: Path, command: ServerCommand) -> bool:
    """Whether a node's client port refuses strangers: by a password, or by protected mode on a network."""
    values = effective_values(node_dir, command.directives, command.include_folder)
    is_protected = values.get("protected-mode", "").lower() != "no"
    return bool(values.get("requirepass")) or (is_protected and cluster.listens_on not in LOCAL_NAMES)
