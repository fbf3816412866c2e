"""From the command line to a node that accepts connections."""

from __future__ import annotations

import os
import secrets
import signal
import sys
from contextlib import ExitStack, closing, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from random import Random
from time import perf_counter_ns
from typing import TYPE_CHECKING

import trio

from shoal import __version__
from shoal.node import builtin_commands, implementation
from shoal.node.persistence.errors import RdbError
from shoal.node.runtime.apply_config import register_process_hooks
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.aof_appender import CannotPersist
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.runtime.disk.config_files import RealFiles
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.host import RealHost
from shoal.node.runtime.network.free_ports import choose_free_ports
from shoal.node.runtime.network.sockets import ListeningFailed, open_sockets
from shoal.node.runtime.network.tls.certificates import Certificates
from shoal.node.runtime.node import NodeRuntime
from shoal.node.runtime.process import fallbacks, installation, plug_ins, systemd, title, working_directory
from shoal.node.runtime.process.clock import unix_ms, unix_us
from shoal.node.runtime.process.crash_report import CrashReport
from shoal.node.runtime.process.daemon import DEFAULT_PIDFILE, detach, pidfile
from shoal.node.runtime.process.fatal_errors import FatalErrors, run_main_task
from shoal.node.runtime.process.file_limit import limit_clients
from shoal.node.runtime.process.garbage_collector import tune_collector
from shoal.node.runtime.process.log import Log
from shoal.node.server.acl.lines import AclError
from shoal.node.server.cluster.settings import check_cluster_ports
from shoal.node.server.config.command_line import StartupStopped, load_config, parse_command_line
from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import ConfigFileError, read_plug_in_lines
from shoal.node.server.config.directive_types import DirectiveError
from shoal.node.server.config.versions import REDIS_VERSION
from shoal.node.server.server import Server
from shoal.node.server.state.command_table import CommandTable, RenamingError

if TYPE_CHECKING:
    from shoal.cluster.state.saved import SavedConfig


def run(arguments: list[str]) -> int:
    """Read the configuration and run a node. Return the exit status."""
    try:
        config = load_config(parse_command_line(arguments), RealFiles(), os.environ.get("SHOAL_DEFAULTS", ""))
    except StartupStopped as stopped:
        print(stopped.text, file=sys.stderr if stopped.status else sys.stdout)
        return stopped.status
    if implementation.FALLBACK_REASON and not implementation.MAY_FALL_BACK:
        print(f"SHOAL_REQUIRE_COMPILED is set, but {implementation.FALLBACK_REASON}", file=sys.stderr)
        return 1
    return serve(config)


def serve(config: Config) -> int:
    """Run a node until it shuts down. Return the exit status."""
    # Closing a terminal sends SIGHUP, and so do many logrotate rules. Child processes ignore it too.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    builtin_commands.load()
    if config.cluster_enabled:
        import_cluster_mode()
    try:
        plug_ins.load(config.command_modules)
        builtin_commands.yield_to_plug_ins()  # removes a built-in module whose type a plug-in has taken
        read_plug_in_lines(config)  # the directives that the plug-ins have just declared
    except (plug_ins.PlugInError, ConfigFileError) as error:
        print(error, file=sys.stderr)
        return 1
    installation.hold()  # maps the modules that are imported later, in case their files are replaced
    log = Log(config.logfile, config.loglevel)
    log.set_format(config.log_format, config.log_timestamp_format)
    try:
        config.dir = working_directory.enter(config.dir)
    except OSError as error:
        print(f"Can't chdir to '{config.dir}': {error.strerror}", file=sys.stderr)
        return 1
    try:
        log.check()
        if config.renamed_commands:  # checked here because plug-ins add commands
            CommandTable(config.renamed_commands, emulates=bool(config.emulate))
    except OSError as error:
        print(f"Can't open the log file '{config.logfile}': {error.strerror}", file=sys.stderr)
        return 1
    except RenamingError as error:
        print(ConfigFileError(error.renaming.place, str(error)), file=sys.stderr)
        return 1
    # systemd watches the process that it started, so a supervised node must not fork.
    in_background = config.daemonize and not systemd.is_supervised(config.supervised)
    if in_background:
        detach()
    with ExitStack() as cleanup:
        return _run(config, log, cleanup, config.pidfile or (DEFAULT_PIDFILE if in_background else ""))


def _run(config: Config, log: Log, cleanup: ExitStack, pidfile_path: str) -> int:
    """Open the sockets and files, load the data and serve."""
    server = build_server(config, log)
    _log_start(config, log)
    limit_clients(config, log)  # raises the limit on open files, or else lowers `maxclients`
    try:
        if choose_free_ports(config):
            log.warning(f"Listening on the free port {config.port}")
        check_cluster_ports(config)
        certificates = Certificates(config, log)
        certificates.load()
        server.acl.load_at_startup()
        sockets = cleanup.enter_context(closing(open_sockets(config)))
        node, saved = _create_runtime(server, log)
    except (DirectiveError, AclError, ListeningFailed, OSError, ValueError) as error:
        refuse_to_start(log, error)
        return 1
    if pidfile_path:
        cleanup.enter_context(pidfile(pidfile_path, log))
    title.set_title(config)
    tune_collector()  # enables garbage collection, for young objects only
    # `stop` exits at once after a fatal error. First it writes what a slow fsync has kept from the AOF.
    stop = server.context.stop = FatalErrors(log, node.append_only.appender.write_postponed).stop
    status = 1
    main = partial(node.run, sockets, certificates, saved)
    try:
        status = trio.run(run_main_task, stop, main, strict_exception_groups=True)
    except* (MemoryError, trio.TrioInternalError) as failures:
        stop("the event loop", failures.exceptions[0].__cause__ or failures)
    except* CannotPersist:
        pass  # already logged; the writes that failed were never acknowledged
    except* (LoadingFailed, RdbError) as failures:
        refuse_to_start(log, failures.exceptions[0])
    return status


def import_cluster_mode() -> None:
    """Import what a cluster node needs, so that no failover or migration waits for an import."""
    import_module("shoal.node.runtime.cluster_node")
    builtin_commands.import_handlers("shoal.node.server.commands.cluster_mode")
    with suppress(ImportError):  # the first script reports it
        import_module("shoal.node.scripting.interpreter")  # a new primary compiles the shared libraries


def _create_runtime(server: Server, log: Log) -> tuple[NodeRuntime, SavedConfig | None]:
    """Create the runtime, and read nodes.conf in cluster mode. Raises OSError or ValueError."""
    config = server.config
    disk = Disk()
    append_only = AppendOnlyFile(server, log, disk)
    if not config.cluster_enabled:
        return NodeRuntime(server, log, append_only), None
    from shoal.node.runtime.cluster_node import ClusterNodeRuntime
    from shoal.node.runtime.disk.nodes_file import NodesFile

    nodes_file = NodesFile(Path(config.cluster_config_file).absolute(), disk, tls_cluster=config.tls_cluster)
    saved = nodes_file.load(log.warning)
    return ClusterNodeRuntime(server, log, nodes_file, append_only), saved


def _log_start(config: Config, log: Log) -> None:
    """Log the banner, and warn of a slow or untested Python and of directives without effect."""
    log.notice("oO0OoO0OoO0Oo Shoal is starting oO0OoO0OoO0Oo")
    log.notice(f"Shoal version={__version__}, bits=64, pid={os.getpid()}, just started")
    log.notice(f"Compatible with Redis version={REDIS_VERSION}")
    if config.emulate:
        log.notice(f"Emulating {config.emulate}: clients are refused what that server lacks")
    log.notice(f"Implementation: {implementation.NAME}")
    if reason := implementation.FALLBACK_REASON:
        log.warning(
            f"Running in pure Python, which is slower, because {reason}. Reinstall Shoal to compile it."
        )
    if notice := fallbacks.notice():
        log.notice(notice)
    if "t" in sys.abiflags:
        log.warning(
            "This Python is a free-threaded build. Its garbage collector pauses the node for longer as the"
            " data grows. Use a regular build."
        )
    if sys.version_info >= (3, 16):
        log.warning(f"Shoal {__version__} has not been tested with Python 3.16 or later.")
    if config.always_show_logo:
        mode = "cluster" if config.cluster_enabled else "standalone"
        log.notice(f"Running in {mode} mode, Port: {config.port or config.tls_port}, PID: {os.getpid()}")
    for name, why in config.without_effect():
        log.warning(f"{name} has no effect: {why}")
    if reason := systemd.why_unsupervised(config.supervised):
        log.warning(f"supervised has no effect: {reason}")


def refuse_to_start(log: Log, error: BaseException) -> None:
    """Make the reason the last line of the log, and print it."""
    log.warning("Refusing to start.")
    log.warning(str(error))
    print(error, file=sys.stderr)


def build_server(config: Config, log: Log) -> Server:
    """Create a server with this process's clock, entropy, host and crash report."""
    server = Server(
        config,
        Random(secrets.randbits(128)),
        perf_counter_ns,
        now_ms=unix_ms(),
        run_id=secrets.token_hex(20),
    )
    crash_report = CrashReport(server, log)
    crash_report.apply_config()
    register_process_hooks(config, crash_report)
    server.host = RealHost(crash_report)
    server.keyspace.unix_us = unix_us
    server.memory.startup_bytes = server.host.resident_bytes()  # the interpreter's own memory
    return server
