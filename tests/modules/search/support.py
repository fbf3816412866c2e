"""A node in this process, and helpers to read its replies."""

from __future__ import annotations

import shlex
import struct
from random import Random

import hiredis

from shoal.node import builtin_commands
from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from shoal.type_kit.nodes import START_MS, Node


class Searcher(Node):
    """Its clock moves by `tick_ns` each time that it is read. An error reply raises AssertionError."""

    tick_ns = clock_ns = 0

    def __init__(self, seed=1, **directives):
        builtin_commands.load()
        config = Config(repl_diskless_sync_delay=0, enable_debug_command="yes", **directives)
        self.server = Server(config, Random(seed), self._clock, now_ms=START_MS, run_id=f"{seed:040}")
        self.keyspace = self.server.keyspace
        self.turn()
        self._session = self.server.connect("127.0.0.1:50000", "127.0.0.1:6379")
        self("HELLO", 3)

    def _clock(self):
        self.clock_ns += self.tick_ns
        return self.clock_ns

    def run(self, line, *more):
        return self(*shlex.split(line), *more)

    def keys(self, query, *options, index="i"):
        """Return the keys that a query of dialect 2 finds, in order."""
        reply = self("FT.SEARCH", index, query, "NOCONTENT", "DIALECT", 2, "LIMIT", 0, 100_000, *options)
        return [result[b"id"].decode() for result in reply[b"results"]]

    def rows(self, line, *more):
        return [row[b"extra_attributes"] for row in self.run(line, *more)[b"results"]]

    def index(self, name=b"i"):
        return self.keyspace.databases[0].index_of(self.keyspace.module_data[Catalog].entries[name])

    def check(self):
        check_dataset(self.keyspace)


def blob(*numbers):
    return struct.pack(f"<{len(numbers)}f", *numbers)


def is_error(reply):
    return isinstance(reply, hiredis.ReplyError)
