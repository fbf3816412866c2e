"""`shoal run`, and the commands inside it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys

import pytest

import shoal
from shoal.cli.throwaway.runner import Command, exit_once
from shoal.support.processes import identify, parent_pids
from tests.cli.runs import ONLY_INSIDE_A_RUN, Place
from tests.support.patience import DEADLINE_SECONDS, attempts
from tests.support.ports import free_ports

pytestmark = pytest.mark.processes
RUN = ("shoal", "run", "--")
PRINT_NODE = "shoal cli INFO server | sed -n s/process_id://p"


@pytest.fixture
def place(tmp_path):
    # A shell starts its background jobs with signals ignored, and children inherit that.
    ignored = [each for each in (signal.SIGINT, signal.SIGHUP) if signal.getsignal(each) == signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda *_: None)
    yield Place(tmp_path)
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)


def test_the_command_keeps_its_arguments_streams_and_status(place):
    script = 'cat; echo "$@"; ls -ld "$SHOAL_RUN" | cut -c-10 >&2; exit 7'
    done = place.call(*RUN, "sh", "-c", script, "sh", "--", "-p", "1", "--help", typed="in\n")
    assert done == (7, "in\n-- -p 1 --help\n", "drwx------\n")
    assert not (place.folder / "state").exists()


@pytest.mark.parametrize(
    ("words", "status", "text"),
    [
        (["run"], 2, "give a command"),
        (["run", "./missing"], 127, "cannot run ./missing"),
        (["run", "--standalone", "--replicas", "0", "echo"], 1, "--replicas is for a cluster"),
        (["run", "--config", "maxmemory much", "echo"], 1, "maxmemory"),
        (["run", "--endpoint", "primary", "echo"], 1, "needs --single-shard"),
        (["run", "--faults", "fire", "echo"], 1, "not 'fire'"),
        (["run", "--inject", "close", "echo"], 1, "KIND:NUMBER"),
        (["run", "--baseline", "accepted.txt", "echo"], 1, "needs --explore"),
        (["run", "--explore", "true"], 1, "Nothing was explored"),
        (["run", "--config", "dir .", "echo"], 1, "sets dir itself"),
        (["run", "--env", "CA=cacert", "echo"], 1, "only a server with TLS"),
        (["run", "--snapshot", "missing.rdb", "echo"], 1, "missing.rdb"),
        (["run", "shoal", "fault", "close", "GET"], 1, "'close' on GET never fired"),
        (["run", "sh", "-c", "shoal fault close; ! shoal reset 2>/dev/null"], 1, "never fired"),
    ],
)
def test_a_failure_is_explained_on_standard_error(place, words, status, text):
    *result, errors = place.call("shoal", *words)
    assert result == [status, ""] and text in errors and "Traceback" not in errors


@pytest.mark.parametrize("line", ONLY_INSIDE_A_RUN)
def test_outside_a_run_its_commands_are_refused(place, line):
    status, _, errors = place.call("shoal", *line.split())
    assert status == 1 and "only inside shoal run" in errors


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGHUP", "SIGKILL"])
def test_a_signal_leaves_nothing_behind(place, name):
    script = f"{PRINT_NODE}; shoal pause >/dev/null; sleep 600 & echo $!; echo $$; wait"
    with place.start(*RUN, "sh", "-c", script) as run:
        processes = [identify(int(run.stdout.readline())) for _ in range(3)]
        assert all(each.is_alive() for each in processes) and place.leftovers
        run.send_signal(number := signal.Signals[name])
        assert run.communicate(timeout=DEADLINE_SECONDS) == ("", "")
    assert run.returncode == (-number if name == "SIGKILL" else 128 + number)
    assert not any(each.is_alive() for each in processes) and not place.leftovers


def test_the_death_of_the_supervisor_fails_the_run_and_leaves_nothing_behind(place):
    with place.start(*RUN, "sh", "-c", f"{PRINT_NODE}; cat") as run:
        node = identify(int(run.stdout.readline()))
        os.kill(parent_pids()[node.pid], signal.SIGKILL)
        assert any(not node.is_alive() for _ in attempts())
        assert "has died" in run.communicate(timeout=DEADLINE_SECONDS)[1]
    assert run.returncode == 1 and not place.leftovers


COUNTS_INTERRUPTS = """
import os, signal, sys, time
seen = []
signal.signal(signal.SIGINT, lambda *_: seen.append(os.write(1, b"interrupted\\n")))
signal.signal(signal.SIGTERM, lambda *_: sys.exit(os.system("shoal cli PING") or 40 + len(seen)))
print(open("/dev/tty").readline(), end="", flush=True)
while True:
    time.sleep(0.01)
"""


def test_ctrl_c_reaches_the_command_once_and_the_server_outlasts_it(place):
    keyboard, terminal = os.openpty()
    log_in = (
        "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY); os.execvp('shoal', sys.argv[1:])"
    )
    command = [sys.executable, "-c", log_in, *RUN, sys.executable, "-c", COUNTS_INTERRUPTS]
    with (
        subprocess.Popen(
            command, stdin=terminal, stdout=subprocess.PIPE, env=place.environment, start_new_session=True
        ) as run,
        open(keyboard, "wb", buffering=0) as keys,
    ):
        os.close(terminal)
        keys.write(b"typed\n")
        assert run.stdout.readline() == b"typed\n"
        keys.write(b"\x03")
        assert run.stdout.readline() == b"interrupted\n"
        run.terminate()
        assert run.communicate(timeout=DEADLINE_SECONDS)[0] == b"PONG\n"
    assert run.returncode == 41


def test_faults_and_recordings_concern_clients_but_not_the_tool(place):
    script = """
    shoal record start
    shoal fault error --error 'OOM full' --count all
    shoal status >&2
    says 'OOM full' app SET 'a b' 1
    shoal fault clear
    shoal fault lost-reply --key 'n*' INCR --skip 1
    is 1 app INCR n
    fails '' app INCR n
    is 2 app GET n
    shoal record stop --json
    fails 'needs seconds' shoal fault delay
    """
    commands = json.loads(place.passes(script))["commands"]
    assert commands == [["SET", "a b", "1"], ["INCR", "n"], ["INCR", "n"], ["GET", "n"]]


def test_a_reset_returns_to_the_snapshot_which_never_changes(place):
    with shoal.Server(directory=place.folder / "seed") as server, server.client() as client:
        client.set("key", "seed")
    before = (place.folder / "seed/dump.rdb").read_bytes()
    script = """
    shoal clock set 2040-01-01T00:00Z --stopped
    is seed app SET key changed EX 100 GET
    shoal clock advance 40
    shoal restart
    is 60000 shoal cli PTTL key
    shoal pause
    fails 'is paused' shoal status
    shoal kill "$REDIS_URL"
    fails 'shoal restart' shoal cli PING
    shoal reset
    is seed shoal cli GET key
    """
    place.passes(script, "--snapshot", "seed/dump.rdb", "-a", "p@ss word")
    assert (place.folder / "seed/dump.rdb").read_bytes() == before


def test_a_run_meets_neither_a_local_server_nor_another_run(place):
    script = """
    port=$(ls state/shoal)
    is 1 shoal cli INCR n
    is 1 shoal run -- shoal cli INCR n
    fails 'in this run' shoal kill $port
    fails 'not the server of this run' shoal logs --dir state/shoal/$port
    fails 'inside shoal run' shoal down --delete $port
    fails 'inside shoal run' shoal up --standalone --port 0
    fails 'has ended' env SHOAL_RUN="$PWD/gone" shoal cli INCR n
    is 1 env SHOAL_RUN= shoal cli INCR n
    """
    assert place.call("shoal", "up", "--standalone", "--detach", "--port", "0")[0] == 0
    try:
        place.passes(script, "-a", "secret")
    finally:
        place.call("shoal", "down")


def test_the_url_of_a_plain_cluster_outlives_a_partition(place):
    (port,) = free_ports(1)
    script = f"is redis://127.0.0.1:{port}/1 printenv REDIS_URL"
    script += """
    app SET key value
    is value shoal cli -n 1 GET key
    says "URL: $REDIS_URL" shoal status
    shoal why
    says Ready shoal logs
    first=$(shoal partition)
    shoal wait
    is value app GET key
    shoal heal
    shoal wait
    second=$(shoal pause "$REDIS_URL")
    test "${first##* }" != "${second##* }"
    says "Resumed node ${second##* }" shoal resume
    """
    place.passes(script, "--plain", "--primaries", "1", "--replicas", "2", "--port", str(port))


@pytest.mark.parametrize("options", [(), ("--primaries", "1", "--replicas", "0")])
def test_a_run_takes_a_fixed_port_unless_another_server_has_it(place, options):
    (port,) = free_ports(1)
    script = f"""
    is redis://127.0.0.1:{port} printenv REDIS_URL
    fails 'port {port} .* cannot be used' shoal run --single-shard --port {port} true
    """
    place.passes(script, "--port", str(port), *options)


def test_a_single_shard_loses_its_scripts_in_a_failover(place):
    (port,) = free_ports(1)
    script = f"""
    says "URL: redis://127.0.0.1:{port}/0" shoal status "$REDIS_URL"
    digest=$(app SCRIPT LOAD 'return 1')
    is OK shoal cli SENTINEL FAILOVER mymaster
    shoal wait
    says NOSCRIPT app EVALSHA $digest 0
    shoal kill "$REDIS_URL"
    is 1 app INCR n
    """
    place.passes(script, "--single-shard", "--port", str(port))


def test_a_node_of_a_cluster_is_named_by_a_key(place):
    script = """
    fails 'several primaries' shoal kill
    says "Killed node ${REDIS_NODES#*,}" shoal kill --primary-of a
    fails 'not ok' shoal wait --seconds 0
    says "Restarted node ${REDIS_NODES#*,}" shoal restart
    """
    place.passes(script, "--primaries", "2", "--replicas", "0")


def test_a_run_adds_and_removes_a_shard(place):
    script = """
    is OK shoal cli SET b kept
    says 'has 2 shards' shoal scale --primaries 2
    says 'in 2 ' shoal info
    shoal status
    says 'has 1 shard' shoal scale --primaries 1
    is kept app GET b
    fails 'only a cluster' shoal run shoal scale --primaries 2
    """
    place.passes(script, "--primaries", "1", "--replicas", "0")


def test_exploring_reruns_the_command_and_a_baseline_accepts_its_findings(place):
    script = 'shoal cli MGET a b; test "$(shoal cli --raw INCR n || shoal cli --raw INCR n)" = 1'
    command = ("--", "sh", "-c", script)
    run = ("shoal", "run", "--explore", "--check-cluster", "--baseline", "accepted.txt")
    status, _, report = place.call("shoal", "run", "--explore", *command)
    assert status == 1 and "INCR is not idempotent" in report and "--inject 1" in report
    assert place.call("shoal", "run", "--inject", "1", *command)[0] == 1
    assert place.call(*run, "--accept", *command)[0] == 0
    accepted = (place.folder / "accepted.txt").read_text().splitlines()
    assert accepted[1:] == ["cross-slot | MGET | a b", "lost-reply | INCR | n"]
    status, _, report = place.call(*run, *command)
    assert status == 0 and "in the baseline: 1" in report


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_rerun_ends_with_its_runner(place, number):
    script = "if test -e pid; then echo $$ > pid; exec sleep 1000; fi; touch pid; shoal cli INCR n"
    path = place.folder / "pid"
    with place.start("shoal", "run", "--explore", "--", "sh", "-c", script) as runner:
        for _ in attempts():
            if path.exists() and path.read_text():
                break
        rerun = identify(int(path.read_text()))
        runner.send_signal(number)
        runner.communicate(timeout=DEADLINE_SECONDS)  # the supervisor has the same standard error
    assert not rerun.is_alive() and place.leftovers == []


def test_a_signal_during_the_start_of_a_rerun_ends_that_rerun(monkeypatch):
    with open(os.devnull, "wb") as supervisor:
        command = Command(["sleep", "1000"], os.environ, {signal.SIGUSR1}, supervisor)
        start = command._start
        children = []

        def start_and_signal(**options):
            children.append(start(**options))
            signal.raise_signal(signal.SIGUSR1)
            return children[0]

        monkeypatch.setattr(command, "_start", start_and_signal)
        previous = signal.signal(signal.SIGUSR1, exit_once)
        try:
            with pytest.raises(SystemExit):
                command.rerun(DEADLINE_SECONDS)
            assert children[0].poll() is not None
        finally:
            signal.signal(signal.SIGUSR1, previous)
            children[0].kill()


def test_a_run_with_tls_exports_the_fields_that_are_asked_for(place):
    place.environment["REDIS_HOST"] = "untouched"
    script = """
    test "$REDIS_HOST" = untouched
    test "$SENTINEL" = "${REDIS_NODES#*,}"
    is OK shoal cli -h "$HOST" -p "$PORT" --cacert "$SHOAL_CACERT" SET job 1
    is 1 app GET job
    is 1 shoal cli GET job
    """
    fields = "--env HOST=host --env PORT=port --env SENTINEL=sentinel"
    place.passes(script, *f"--tls --single-shard --replicas 1 --node-timeout 60000 {fields}".split())
