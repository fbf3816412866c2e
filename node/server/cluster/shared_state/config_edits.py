"""The users and directives in this node's configuration, and the edits to them.

How it arises: a name has both a shared entry and a line in each node's files. Those are edited, saved, rolled
out node by node, and given to new nodes from old templates.
Why it matters: if the entry always won, a user that was taken out of the file would stay. If the file always
won, each restart would undo what is shared.
The rule: a node notes what it has started with, or has written itself. Another value at a member's next start
is an edit. It is in force on that node at once, because it may be what lets the node reach the others. Then
it becomes a shared change, with a deduplication entry, so that other nodes with that edit do not repeat it.
The exception: no node knows when its files were edited. So an edit never revives or enables a user that a
command has revoked, which may have come later (`_is_revoked`).

An entry's `counter` is its version, its key is a kind and a name, and an empty value means that it is deleted
(`entries.py`). A draft is shared only if the node becomes one of a new cluster's first primaries
(`store.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import sha256

from shoal.cluster.effects import Level
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.resp.writer import encode_command
from shoal.node.server.acl.users import User
from shoal.node.server.cluster.shared_state.directives import DIRECTIVE, SharedDirectives, is_default
from shoal.node.server.cluster.shared_state.entries import Entry, Key, Value, describe
from shoal.node.server.cluster.shared_state.store import DRAFT, Store, WriteBatch
from shoal.node.server.cluster.shared_state.users import USER, SharedUsers, edited_user, values_of
from shoal.node.server.state.context import ServerContext

DEDUP = b"receipt"
"""The kind of a deduplication entry, which says that an edit has been shared.
Its name is the kind, the name and the digest of the edit. Its value is the edit's."""
_BASELINE = b"configured", b""
"""The key of the private entry that says what this node has started with.

Each part of its value is a kind, a name, the counter in `_seen_dedups`, and one or two digests.
Its cause is the `acl-pubsub-default` that the users were read with."""
_ABSENT = b"-"
_TOO_LATE = "it was changed again after this node had started"


def _digest(key: Key, value: Value) -> bytes:
    """Hash a configured value. A default counts as absent, so that a release can change it."""
    if not value or (key[0] == DIRECTIVE and is_default(key[1], value)):
        return _ABSENT
    return sha256(encode_command(value)).hexdigest()[:32].encode()


def _dedup_key(key: Key, value: Value) -> Key:
    """Return the key of the entry which says that this value of a user or directive has been shared."""
    return DEDUP, b" ".join([*key, _digest(key, value)])


def latest_dedup_entries(store: Store) -> dict[Key, Entry]:
    """Return the newest dedup entry for each user or directive whose configuration was edited."""
    dedups = (entry for (kind, _), entry in store.table.entries.items() if kind == DEDUP)
    latest = {}
    for dedup in sorted(dedups, key=lambda entry: entry.rank):
        kind, _, name = dedup.name.rpartition(b" ")[0].partition(b" ")
        latest[kind, name] = dedup
    return latest


class ConfigEdits:
    """Detects edits to this node's configuration files, and turns them into cluster-wide changes."""

    def __init__(
        self, context: ServerContext, store: Store, users: SharedUsers, directives: SharedDirectives
    ) -> None:
        self._context = context
        self._store = store
        self._users = users
        self._directives = directives
        self.configured = directives.values() if context.config.cluster_enabled else {}
        """What the configuration says. Directives are read now, before any entry changes them."""
        self._pending: dict[Key, list[bytes]] = {}
        """The edits that are not shared yet, each with the digests from before it."""
        self._rewritten: dict[Key, Value] | None = None
        """What CONFIG REWRITE has last written."""
        self._entries_at_review: dict[Key, Entry | None] = {}
        """The shared entry of each edited name when this node had caught up."""
        self._seen_dedups: dict[Key, int] = {}
        """The counter of the last dedup entry whose value was in this node's configuration."""
        self._pubsub_default = context.config.acl_pubsub_default.encode()
        self._counter_at_review = 0
        """The greatest counter when this node had caught up."""
        self._is_loaded = False
        self._is_reviewed = False

    # --- a start -----------------------------------------------------------------------------------

    def read_users(self) -> None:
        """Remember the users as the configuration defines them.

        Call this before any entry or command has changed them.
        """
        self.configured |= self._users.configured()

    def find_edits(self) -> list[Entry]:
        """Find what was edited since the last start. Return the values that override the shared entries."""
        self._is_loaded = True
        if (baseline := self._store.private.get(_BASELINE)) is None:
            return []
        before = {}
        for kind, name, seen_counter, *digests in (part.split(b" ") for part in baseline.value):
            self._seen_dedups[kind, name] = int(seen_counter)
            before[kind, name] = digests
        # A user that only the baseline has was removed from the files, which is an edit too.
        for key in sorted(self.configured.keys() | {key for key in before if key[0] == USER}):
            value = self.configured.get(key, ())
            # A new `acl-pubsub-default` changes how the same line is read, and must not look like an edit.
            if key[0] == USER and value and baseline.cause != self._pubsub_default:
                value = self._users.read_again(key[1], baseline.cause) or value
            digests = before.get(key, [_ABSENT])
            if _digest(key, value) not in digests:
                self._pending[key] = digests
                self._store.drafts.pop(key, None)
        self._drop_shared_edits()
        return self._edited(self._pending)

    def forget_edits(self) -> None:
        """Discard pending edits, so that a node outside a cluster imposes nothing on one that it joins."""
        for key in self._pending:
            self._store.drafts.pop(key, None)
        self._pending = {}
        self._seen_dedups = {}
        self._is_reviewed = False

    def review(self) -> None:
        """Reconcile the edits with the cluster's entries, once, after a majority has sent them.

        Edits that another node has shared are dropped. A warning names what the shared state overrides.
        """
        if self._is_reviewed:
            return
        self._is_reviewed = True
        self._counter_at_review = self._store.table.counter
        self._restore(self._drop_shared_edits())
        self._store.apply(self._edited(self._pending))
        self._entries_at_review = {key: self._store.table.get(key) for key in self._pending}
        self.save()
        has_users = bool(self._context.config.aclfile or self._context.config.users)

        def is_set_explicitly(key: Key) -> bool:
            return has_users if key[0] == USER else not is_default(key[1], self.configured[key])

        overridden = list(filter(is_set_explicitly, self._overridden()))
        if overridden:
            self._context.log(
                Level.WARNING,
                f"The shared state overrides the configuration or ACL file for {describe(overridden)}."
                " To change that, use ACL LOAD, ACL SETUSER, ACL DELUSER or CLUSTER CONFIG-SET",
            )

    def _overridden(self) -> list[Key]:
        """Return the unedited names whose shared value differs from the configured one."""
        keys = (key for key in self._store.table.entries if key[0] == USER or key in self.configured)
        return sorted(entry.key for entry in self._differing(keys) if entry.key not in self._pending)

    def overridden_directives(self) -> list[bytes]:
        """Return the directives whose shared value overrides this node's files, for CLUSTER INFO."""
        keys = (key for key in self.configured if key[0] == DIRECTIVE and key not in self._pending)
        return [entry.name for entry in self._differing(keys)]

    def _differing(self, keys: Iterable[Key]) -> list[Entry]:
        """Return the shared entries that differ from the configuration, with the configured value put in.

        Other names stay local.
        """
        changed = []
        for entry in filter(None, map(self._store.table.get, keys)):
            value = self.configured.get(entry.key, ())
            if entry.kind == USER:
                value = edited_user(entry, value)
            if value != entry.value:
                changed.append(entry._replace(value=value))
        return changed

    def _edited(self, keys: Iterable[Key]) -> list[Entry]:
        """Return what the pending edits of these names change. A revoked user stays deleted, or off."""
        changed = []
        for new in self._differing(keys):
            old = self._store.table.entries[new.key]
            value = new.value
            if self._is_revoked(old):
                value = tuple(b"off" if rule == b"on" else rule for rule in value) if old.value else ()
            if value != old.value:
                changed.append(new._replace(value=value))
        return changed

    def _is_revoked(self, entry: Entry) -> bool:
        """Whether a command has deleted or disabled an edited user, and the edit may be older than that.

        It is known to be newer if this node's files have agreed with the entry in between.
        """
        if entry.kind != USER or b"on" in entry.value:
            return False
        dedup = self._store.table.get(_dedup_key(entry.key, entry.value))
        is_from_file = dedup is not None and dedup.counter == entry.counter
        was_in_own_files = _digest(entry.key, entry.value) in self._pending[entry.key]
        return not (
            is_from_file or (was_in_own_files and self._seen_dedups.get(entry.key, 0) > entry.counter)
        )

    def _drop_shared_edits(self) -> list[Key]:
        """Drop the pending edits that already have a dedup entry, and return their keys.

        An old dedup entry does not count: going back to a value that this node has had, or has skipped,
        is a new edit.
        """
        received = [key for key in self._pending if self._dedup_counter(key) > self._seen_dedups.get(key, 0)]
        for key in received:
            del self._pending[key]
        return received

    def _dedup_counter(self, key: Key) -> int:
        """Return the counter of the dedup entry for a name's configured value, or 0 if there is none."""
        dedup = self._store.table.get(_dedup_key(key, self.configured.get(key, ())))
        return dedup.counter if dedup else 0

    def _restore(self, keys: Iterable[Key]) -> None:
        """Apply the shared entries of these names again, in place of local edits."""
        self._store.apply(list(filter(None, map(self._store.table.get, keys))))

    # --- sharing the edits -------------------------------------------------------------------------

    @property
    def has_work(self) -> bool:
        """Whether reviewed edits wait for `share`."""
        return any(key in self._pending for key in self._entries_at_review)

    def newer_edit(self, key: Key) -> Entry | None:
        """The dedup entry for a local name that another node has found edited since this one has started."""
        is_local = self._is_reviewed and key not in self._store.table.entries
        dedup = latest_dedup_entries(self._store).get(key) if is_local else None
        return dedup if dedup and dedup.counter > self._counter_at_review else None

    def share(self, batch: WriteBatch) -> Reply:
        """Add the pending edits and their dedup entries to a shared change.

        An edit that would lock the nodes out is kept for the next start. One that a newer change has
        superseded is dropped.
        """
        self._restore(self._drop_shared_edits())
        for key in [key for key in self._entries_at_review if key in self._pending]:
            if self._differing([key]) != (changed := self._edited([key])):
                self._context.log(
                    Level.WARNING,
                    f"A command has revoked {describe([key])}, which an edit cannot undo."
                    " Use ACL SETUSER or ACL LOAD for that",
                )
            problem = self._why_refused(changed[0]) if changed else ""
            if problem:
                self._context.log(Level.WARNING, f"The edit of {describe([key])} has no effect: {problem}")
                self._restore([key])
                if problem != _TOO_LATE:
                    del self._entries_at_review[key]
                    continue
                changed = []
            value = self.configured.get(key, ())
            batch.put(*_dedup_key(key, value), *value)
            for entry in changed:
                batch.put(*key, *entry.value)
                self._context.log(Level.NOTICE, f"Sharing the edited configuration of {describe([key])}")
        return OK

    def _why_refused(self, new: Entry) -> str:
        """Return why an edit must not be shared, or an empty string."""
        old = self._store.table.entries[new.key]
        if old != self._entries_at_review[new.key]:
            return _TOO_LATE
        try:
            if new.kind == USER:
                self._users.check_replacement(old, new)
        except CommandError as error:
            return str(error).removeprefix("ERR ")
        return ""

    def mark_edits_shared(self) -> None:
        """Drop the edits that are shared now, and save the baseline for the next start."""
        self._drop_shared_edits()
        self.save()

    # --- files that this node reads or writes while it runs ----------------------------------------

    def load_acl_file(self, users: Mapping[bytes, User], batch: WriteBatch) -> Reply:
        """Plan ACL LOAD: replace all users.

        Each gets a dedup entry, because other nodes will find the same file at their next start.
        """
        self._users.replace_all(users, batch)
        values = {key: () for key in self.configured if key[0] == USER} | batch.values
        batch.values |= {_dedup_key(key, value): value for key, value in values.items()}
        batch.on_success = lambda: self.note_acl_file(users)
        return OK

    def note_acl_file(self, users: Mapping[bytes, User]) -> None:
        """Take the ACL file's users as the baseline for detecting edits, after ACL LOAD or ACL SAVE.

        A saved file may reach other nodes too, so it gets dedup entries.
        """
        store = self._store
        old = self.configured
        new = values_of(users)
        self.configured = {key: value for key, value in old.items() if key[0] != USER} | new
        self._pubsub_default = self._context.config.acl_pubsub_default.encode()
        self._pending = {
            key: each for key, each in self._pending.items() if old.get(key) == self.configured.get(key)
        }
        latest = latest_dedup_entries(store)
        counter = store.table.counter + 1
        shared = (entry for key, entry in store.table.entries.items() if key[0] == USER)
        dedups = []
        for user in shared:
            is_as_in_file = user.value == new.get(user.key, ())
            has_dedup = user.key in latest and latest[user.key].value == user.value
            if is_as_in_file and not has_dedup:
                dedups.append(Entry(*_dedup_key(user.key, user.value), counter, store.owner, b"", user.value))
        store.adopt(dedups)
        self.mark_edits_shared()

    def note_rewrite(self, users: Mapping[bytes, User]) -> None:
        """Add what CONFIG REWRITE has written to the baseline for detecting edits.

        The command line or a template may still bring the former values back.
        """
        self._rewritten = self._directives.values()
        if not self._context.config.aclfile:
            self._rewritten |= values_of(users)
        self.save()

    def save(self) -> None:
        """Save digests of the configured values, as the baseline with which the next start detects edits."""
        if not self._is_loaded:
            return
        for key in latest_dedup_entries(self._store).keys() - self._pending.keys():
            self._seen_dedups[key] = max(self._seen_dedups.get(key, 0), self._dedup_counter(key))
        parts = []
        has_acl_file = bool(self._context.config.aclfile)
        for key in sorted({*self.configured, *self._pending, *self._seen_dedups, *(self._rewritten or ())}):
            # An unshared edit keeps its former digests, so that the next start finds it again.
            digests = set(self._pending.get(key) or [_digest(key, self.configured.get(key, ()))])
            if self._rewritten is not None and not (key[0] == USER and has_acl_file):
                digests.add(_digest(key, self._rewritten.get(key, ())))
            if digests != {_ABSENT} or key in self._seen_dedups:
                parts.append(b" ".join([*key, b"%d" % self._seen_dedups.get(key, 0), *sorted(digests)]))
        self._store.put_private([Entry(*_BASELINE, 0, DRAFT, self._pubsub_default, tuple(parts))])
