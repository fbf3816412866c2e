"""Turns a snapshot into bytes, a slice at a time: for SAVE, BGSAVE, an AOF base and a full sync."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.persistence.aof_writer import AofWriter
from shoal.node.persistence.rdb_writer import RdbWriter, lowest_version, needs_redis_8_8


class SnapshotEncoder:
    """Encodes the dataset as it was when this object was created, whatever changes between steps.

    Call `step` until `done`, or call `stop`: until then, the keyspace reports every change to the snapshot.
    That takes the place of a fork: a key that is about to change is written early, or copied.
    """

    def __init__(
        self,
        keyspace: Keyspace,
        writer: RdbWriter | AofWriter,
        *,
        slots: Iterable[int] | None = None,
        with_functions: bool = True,
        with_keys: bool = True,
        end_mark: bytes = b"",
    ) -> None:
        """Write the functions and the data of modules now, and register with the keyspace for the keys.

        With `slots`, only the keys of those slots are written, and no module data. `end_mark` follows the
        last byte.
        """
        self._writer = writer
        self._end_mark = end_mark
        if with_functions:
            for code in keyspace.functions:
                writer.function(code)
        if slots is None:
            for data in keyspace.module_data.values():
                if not data.is_empty():
                    writer.module_data(data)
            for database in keyspace.databases_with_definitions():
                for data in database.own_data():
                    if not data.is_empty():
                        writer.own_data(database.index, data)
        self._iterator = SnapshotIterator(keyspace, writer, slots if with_keys else ())

    @classmethod
    def rdb(
        cls,
        keyspace: Keyspace,
        auxiliary: Mapping[bytes, bytes],
        *,
        checksum: bool = True,
        compress: bool = False,
        for_valkey: bool | None = None,
        pads_listpacks: bool | None = None,
        slots: Iterable[int] | None = None,
        with_functions: bool = True,
        with_keys: bool = True,
        end_mark: bytes = b"",
    ) -> SnapshotEncoder:
        """Start a snapshot in RDB format, with `auxiliary` fields such as redis-ver in its header.

        `for_valkey` and `pads_listpacks` default to the keyspace's settings. A diskless full sync uses the
        remaining options: it may leave out keys or functions, and it appends `end_mark`. `RdbWriter` explains
        the options of the format.
        """
        if for_valkey is None:
            for_valkey = keyspace.saves_for_valkey
        for_valkey = for_valkey and not needs_redis_8_8(keyspace)  # a file has one numbering of types
        if pads_listpacks is None:
            pads_listpacks = keyspace.pads_listpacks
        writer = RdbWriter(
            checksum=checksum, compress=compress, for_valkey=for_valkey, pads_listpacks=pads_listpacks
        )
        writer.header(auxiliary, lowest_version(keyspace, for_valkey=for_valkey))
        return cls(
            keyspace,
            writer,
            slots=slots,
            with_functions=with_functions,
            with_keys=with_keys,
            end_mark=end_mark,
        )

    @property
    def done(self) -> bool:
        """Whether the snapshot is complete or was stopped."""
        return self._iterator.done

    @property
    def keys_written(self) -> int:
        return self._iterator.keys_written

    @property
    def copied(self) -> int:
        """Bytes that were written early because their keys were about to change."""
        return self._iterator.copied

    @property
    def held_bytes(self) -> int:
        """The memory of the copies that `step` has yet to return."""
        return self._writer.held_bytes + self._iterator.held_bytes

    def step(self, budget: int) -> bytes:
        """Return about `budget` more bytes, plus the keys that were written early since the last step."""
        if self.done:
            return b""
        if not self._iterator.step(budget):  # keys remain
            return self._writer.take()
        self._writer.end()
        return self._writer.take() + self._end_mark

    def slices(self, budget: int) -> Iterator[bytes]:
        """Yield the result of every remaining step."""
        while not self.done:
            yield self.step(budget)

    def stop(self) -> None:
        """Detach from the keyspace and drop the copies. Does nothing if the snapshot is done."""
        self._iterator.stop()
        self._writer.clear()
