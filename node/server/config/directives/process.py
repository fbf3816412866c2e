"""Directives for running as a service, logging, monitoring and scripts."""

from __future__ import annotations

from collections.abc import Sequence
from string import Formatter

from shoal.node.server.config.directive_syntax import OomScores, Percentiles
from shoal.node.server.config.directive_types import (
    INT_MAX,
    LONG_MAX,
    Choice,
    ChoiceSet,
    DirectiveError,
    Integer,
    Memory,
    Text,
    YesNo,
)
from shoal.support.releases import find_release

_NO_SYSLOG = "none: the log goes to logfile or to standard output, which a supervisor can hand to syslog"
_ONE_THREAD = "none: a node is one process with one thread; pin it with taskset"
_NO_CRASH_TEST = "none: after a crash the process ends at once, with nothing more than its report"
_SHUTDOWN_CHOICES = ("default", "save", "nosave", "now", "force", "safe", "failover")
_FACILITIES = ("user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7")


_TITLE_VARIABLES = frozenset(
    {"title", "listen-addr", "server-mode", "port", "tls-port", "unixsocket", "config-file"}
)


def _title_template(template: str) -> None:
    """Raise DirectiveError unless each `{field}` of `proc-title-template` is a known variable, as it is."""
    try:
        parts = list(Formatter().parse(template))
    except ValueError:
        parts = [("", "", None, None)]  # a field without a name, which is refused below
    for _, name, form, conversion in parts:
        if name is not None and (name not in _TITLE_VARIABLES or form or conversion):
            raise DirectiveError("template format is invalid or contains unknown variables")


def _release(name: str) -> None:
    """Raise DirectiveError unless the value of `emulate` is empty, or names a known Redis or Valkey."""
    try:
        if name:
            find_release(name)
    except ValueError as problem:
        raise DirectiveError(str(problem)) from None


class ShutdownOptions(ChoiceSet):
    """The SHUTDOWN options that a signal uses. SAVE and NOSAVE are mutually exclusive."""

    def read(self, args: Sequence[str], current: tuple[str, ...]) -> tuple[str, ...]:
        options = super().read(args, current)
        if "save" in options and "nosave" in options:
            raise DirectiveError("shutdown options SAVE and NOSAVE can't be used simultaneously")
        return options


class ProcessDirectives:
    daemonize = YesNo(False, mutable=False)
    supervised = Choice("no", ("upstart", "systemd", "auto", "no"), mutable=False)
    pidfile = Text(mutable=False)
    hz = Integer(10, 0, caveat="none: INFO reports it, but no timer depends on it")
    dynamic_hz = YesNo(True, caveat="none: timers do not become dearer with more clients")
    set_proc_title = YesNo(True, mutable=False)
    proc_title_template = Text("{title} {listen-addr} {server-mode}", _title_template)
    always_show_logo = YesNo(
        False, mutable=False, caveat="differs: there is no logo, but its facts (mode, port, PID) are logged"
    )
    disable_thp = YesNo(True, mutable=False, caveat="none: nothing here forks and copies pages")
    oom_score_adj = Choice("no", ("no", "yes", "relative", "absolute"))
    oom_score_adj_values = OomScores((0, 200, 800))
    server_cpulist = Text(alias="server_cpulist", caveat=_ONE_THREAD, origin="newer name")
    bio_cpulist = Text(alias="bio_cpulist", caveat=_ONE_THREAD, origin="newer name")
    aof_rewrite_cpulist = Text(alias="aof_rewrite_cpulist", caveat=_ONE_THREAD, origin="newer name")
    bgsave_cpulist = Text(alias="bgsave_cpulist", caveat=_ONE_THREAD, origin="newer name")
    shutdown_on_sigint = ShutdownOptions((), _SHUTDOWN_CHOICES)
    shutdown_on_sigterm = ShutdownOptions((), _SHUTDOWN_CHOICES)
    crash_log_enabled = YesNo(True)
    crash_memcheck_enabled = YesNo(True, caveat=_NO_CRASH_TEST)
    use_exit_on_panic = YesNo(False, hidden=True, caveat=_NO_CRASH_TEST)
    watchdog_period = Integer(0, hidden=True, caveat="none: see latency-monitor-threshold instead")

    hide_user_data_from_log = YesNo(False, caveat="none: what clients store is not logged", origin="newer")
    loglevel = Choice("notice", ("debug", "verbose", "notice", "warning", "nothing"), shareable=True)
    logfile = Text(mutable=False)
    log_format = Choice("legacy", ("legacy", "logfmt", "json"), origin="newer")
    log_timestamp_format = Choice("legacy", ("legacy", "iso8601", "milliseconds"), origin="newer")
    syslog_enabled = YesNo(False, mutable=False, caveat=_NO_SYSLOG)
    syslog_ident = Text("shoal", mutable=False, caveat=_NO_SYSLOG)
    syslog_facility = Choice("local0", _FACILITIES, mutable=False, caveat=_NO_SYSLOG)

    slowlog_log_slower_than = Integer(
        10000, -1, LONG_MAX, alias="commandlog-execution-slower-than", origin="newer alias", shareable=True
    )
    slowlog_max_len = Integer(
        128, 0, LONG_MAX, alias="commandlog-slow-execution-max-len", origin="newer alias", shareable=True
    )
    slowlog_entry_max_argc = Integer(32, 2, INT_MAX, origin="newer", shareable=True)
    slowlog_entry_max_string_len = Memory(128, 1, LONG_MAX, origin="newer", shareable=True)
    commandlog_request_larger_than = Integer(1 << 20, -1, LONG_MAX, origin="newer", shareable=True)
    commandlog_large_request_max_len = Integer(128, 0, LONG_MAX, origin="newer", shareable=True)
    commandlog_reply_larger_than = Integer(1 << 20, -1, LONG_MAX, origin="newer", shareable=True)
    commandlog_large_reply_max_len = Integer(128, 0, LONG_MAX, origin="newer", shareable=True)
    hotkeys_top_k = Integer(16, 0, 1000, origin="newer")
    hotkeys_sampling_percentage = Integer(1, 1, 100, origin="newer")
    hotkeys_window_seconds = Integer(1, 1, 3600, origin="newer")
    latency_monitor_threshold = Integer(0, 0, LONG_MAX, shareable=True)
    latency_tracking = YesNo(True, shareable=True)
    latency_tracking_info_percentiles = Percentiles((50.0, 99.0, 99.9))
    busy_reply_threshold = Integer(5000, 0, LONG_MAX, alias="lua-time-limit", shareable=True)
    emulate = Text("", _release, mutable=False, origin="shoal")
    extended_redis_compatibility = YesNo(
        False,
        caveat="none: clients see Redis's name and version, unless `emulate` names Valkey",
        origin="newer",
    )
    lua_enable_deprecated_api = YesNo(
        False,
        alias="lua-enable-insecure-api",
        mutable=False,
        hidden=True,
        caveat="differs: only scripts' own functions have an environment; no proxy has a finalizer",
        origin="newer alias",
    )
