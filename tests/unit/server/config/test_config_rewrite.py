"""CONFIG REWRITE changes the lines whose directive has changed, and no others."""

from __future__ import annotations

import pytest

from shoal.node.server.config.config import Config
from shoal.node.server.config.config_file import ConfigReader, ConfigText
from shoal.node.server.config.config_rewrite import HEADING, hints_about, rewritten

FILE = """\
# sizes
maxmemory   5mb
repl-backlog-size 1m
client-output-buffer-limit slave 512mb 64mb 60

slave-priority 090
SAVE 900 1
save 300 10
tcp-keepalive 1
tcp-keepalive 2
rename-command FLUSHALL ""
dir /data
dir more
requirepass 'a b'
"""


def started_with(text: str) -> Config:
    config = Config()
    ConfigReader(config, lambda pattern: []).read(ConfigText("the file", text))
    return config


def test_lines_that_still_hold_stay_as_they_are() -> None:
    text = FILE.replace("090", "90")
    assert rewritten(text, started_with(text)) == text
    windows = text.replace("\n", "\r\n")
    assert rewritten(windows, started_with(windows)) == windows


@pytest.mark.parametrize(
    ("name", "value", "old", "new"),
    [
        ("maxmemory", "6442450944", "maxmemory   5mb\n", "maxmemory 6gb\n"),
        ("maxmemory", "1000", "maxmemory   5mb\n", "maxmemory 1000\n"),
        ("slave-priority", "7", "slave-priority 90\n", "slave-priority 7\n"),
        ("save", "60 5", "SAVE 900 1\nsave 300 10\n", "save 60 5\n"),
        ("tcp-keepalive", "3", "tcp-keepalive 1\ntcp-keepalive 2\n", "tcp-keepalive 3\n"),
        ("dir", "/data", "dir /data\ndir more\n", "dir /data\n"),
        ("requirepass", "ü", "requirepass 'a b'\n", "requirepass ü\n"),
    ],
)
def test_a_changed_directive_takes_its_own_lines_only(name: str, value: str, old: str, new: str) -> None:
    text = FILE.replace("090", "90")
    config = started_with(text)
    config.read(name, value.split())
    assert rewritten(text, config) == text.replace(old, new)


def test_a_line_that_cannot_be_read_any_more_is_replaced() -> None:
    assert rewritten("port x\nport 1\n", Config(port=1)) == "port 1\n"


def test_added_lines_have_the_names_that_every_server_knows_and_the_line_ends_of_the_file() -> None:
    config = Config(masterauth="x", server_cpulist="1", port=1)
    text = rewritten("port 1\r\n", config)
    assert text == f"port 1\r\n{HEADING}\r\nserver_cpulist 1\r\nmasterauth x\r\n"


def test_what_keeps_other_servers_from_starting_is_named() -> None:
    text = "# log-format json\nport 1\nLog-Format json\nprimaryauth x\nload-commands a.b\n"
    assert hints_about(text) == [
        "directives that Redis 7.0 does not know: log-format, primaryauth",
        "directives that Redis and Valkey do not know: load-commands",
    ]
    assert hints_about("port 1\nmasterauth x\n") == []
