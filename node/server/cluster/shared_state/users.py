"""Replicates ACL users to all nodes.

A user's entry in the shared table has its rules and the digests of its passwords, or nothing if it is
deleted. A user without an entry is local to its node. To *plan* a command is to collect its changes in a
`WriteBatch`, which `shared_state.py` then has a majority of the nodes save.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from shoal.cluster.effects import Level
from shoal.node.commands.registry import find
from shoal.node.commands.spec import CommandSpec
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.acl.description import describe_rules
from shoal.node.server.acl.lines import AclError, configured_users, read_acl_file
from shoal.node.server.acl.selectors import RuleError
from shoal.node.server.acl.users import DEFAULT, RuleContext, User, default_user, digest_of
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.cluster.shared_state.entries import Entry, Key, Value
from shoal.node.server.cluster.shared_state.store import WriteBatch
from shoal.node.server.config.config import ChangeError, Config
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_login import own_credentials

USER = b"user"
SYNC = b"SHARED-SYNC"
BETWEEN_NODES = (SYNC, b"PSYNC", b"REPLCONF")
_ONLY_PASSWORD = b"resetpass"
"""Begins the configured value of a default user that has only `requirepass`."""


class Login(NamedTuple):
    """How a node logs in on the others."""

    user: bytes
    digest: bytes


def own_login(config: Config) -> Login | None:
    """Return the login that this node uses on its peers, or None if a certificate may decide."""
    credentials = own_credentials(config)
    if not credentials:
        return Login(DEFAULT, b"") if config.tls_auth_clients_user == "off" else None
    return Login(credentials[0] if credentials[1:] else DEFAULT, digest_of(credentials[-1]).encode())


def _rule_for(requirepass: bytes) -> bytes:
    """Return the ACL rule that stands for `requirepass`: its digest, or `nopass` if it is empty."""
    return b"#" + digest_of(requirepass).encode() if requirepass else b"nopass"


def values_of(users: Mapping[bytes, User]) -> dict[Key, Value]:
    """Return each user's rules, under the key of its entry."""
    return {(USER, name): tuple(describe_rules(user)) for name, user in users.items()}


def edited_user(entry: Entry, configured: Value) -> Value:
    """Return the rules that a shared user has once its configured value is applied.

    `requirepass` changes only the passwords, and only if it is a new one. Its removal opens nothing.
    """
    if entry.name != DEFAULT or (configured and configured[0] != _ONLY_PASSWORD):
        return configured
    if not configured or configured[-1] in entry.value:
        return entry.value
    without_passwords = [rule for rule in entry.value if rule != b"nopass" and rule[:1] != b"#"]
    return *without_passwords, configured[-1]


class SharedUsers:
    """Turns ACL commands into shared changes, and applies user entries.

    `peer_logins` returns the logins that the other nodes have reported. `newer_edit` returns a local user's
    rules from another node's edited configuration, if that edit came after this node's start.
    """

    def __init__(
        self,
        context: ServerContext,
        acl: AccessControl,
        peer_logins: Callable[[], set[Login]],
        newer_edit: Callable[[Key], Entry | None],
    ) -> None:
        self._context = context
        self._acl = acl
        self._peer_logins = peer_logins
        self._newer_edit = newer_edit

    # --- users without an entry --------------------------------------------------------------------

    @property
    def are_configured(self) -> bool:
        """Whether this node's configuration or ACL file defines any user."""
        return bool(self._context.config.users or self._acl.file_lines)

    def configured(self) -> dict[Key, Value]:
        """Return the users that the configuration defines. Valid only at startup, before any change."""
        config = self._context.config
        values = values_of(self._acl.users)
        if not (config.aclfile or any(line.name == DEFAULT for line in config.users)):
            values[USER, DEFAULT] = (_ONLY_PASSWORD, self._password_rule) if config.requirepass else ()
        elif config.aclfile and DEFAULT not in self._acl.file_lines:
            values[USER, DEFAULT] = ()  # a missing line must not open all nodes
        return values

    def read_again(self, name: bytes, pubsub_default: bytes) -> Value:
        """Parse a user's configured line under another `acl-pubsub-default`.

        A restart with a new default must not look like an edit of each user. The result is empty if the line
        is missing or invalid.
        """
        rules = RuleContext(self._acl.catalog, pubsub_default == b"allchannels")
        try:
            if name in self._acl.file_lines:
                users = read_acl_file("", self._acl.file_lines[name], rules)
            else:
                users = configured_users([u for u in self._context.config.users if u.name == name], rules)
        except AclError:
            return ()
        return values_of(users).get((USER, name), ())

    def values(self) -> dict[Key, Value]:
        """The users in force, except a default user that has nothing but `requirepass`."""
        values = values_of(self._acl.users)
        if values[USER, DEFAULT] == self._initial_default(self._password_rule):
            del values[USER, DEFAULT]
        return values

    def may_replace_default(self, configured: Value, copy: Entry) -> bool:
        """Whether a copied default user may replace ours: ours is untouched, or agrees with the copy.

        A new node copies the unshared users of its peers (`local_copies.py`).
        """
        return configured == self._initial_default() or edited_user(copy, configured) == copy.value

    def _initial_default(self, *rules: bytes) -> Value:
        """Return the description of a new default user after these rules."""
        return tuple(describe_rules(default_user(self._acl.rules).with_rules(rules, self._acl.rules)))

    @property
    def _password_rule(self) -> bytes:
        return _rule_for(self._context.config.requirepass.encode("utf-8", "surrogateescape"))

    # --- commands ----------------------------------------------------------------------------------

    def set_user(self, name: bytes, rules: Sequence[bytes], batch: WriteBatch) -> Reply:
        """Plan ACL SETUSER. If the same command has already run on another node, its result is kept."""
        if not batch.repeats(USER, name):
            self._put({name: self._acl.with_rules(name, rules, self._as_edited(name))}, batch)
        return OK

    def _as_edited(self, name: bytes) -> User | None:
        """Return an unshared user as another node's newer configuration defines it, or None.

        ACL SETUSER builds on that. Sharing our older definition would undo the rollout of the file.
        """
        if (dedup := self._newer_edit((USER, name))) is None:
            return None
        user = self._acl.users.get(name)
        own = dedup._replace(kind=USER, name=name, value=tuple(describe_rules(user)) if user else ())
        return self._user_of(own._replace(value=edited_user(own, dedup.value)))

    def delete(self, names: Sequence[bytes], batch: WriteBatch) -> Reply:
        """Plan ACL DELUSER, and return the number of deleted users.

        A user that this node lacks is deleted too, because another may have it from its configuration.
        """
        repeated = {name for name in names if batch.repeats(USER, name)}
        existing = {name for name in names if name in self._acl.users}
        self._put({name: None for name in names if name not in repeated}, batch)
        # Deleting a missing user must not count as a repetition on the next node, which would reply 1.
        batch.had_no_effect = {
            (USER, name) for name in names if name not in existing and name not in repeated
        }
        return len(repeated | existing)

    def replace_all(self, users: Mapping[bytes, User], batch: WriteBatch) -> Reply:
        """Plan ACL LOAD: set these users, and delete all others."""
        self._put({**dict.fromkeys(self._acl.users), **users}, batch)
        return OK

    def check_rights(self, user: User, spec: CommandSpec, argv: Sequence[bytes], login: User | None) -> None:
        """Raise unless a user that has sent a command may still run it.

        How it arises: this node has missed a deletion, and learns of it while the user's change waits.
        Why it matters: that change would win, and could give the user its rights again.
        `login` is a copy of the user from when the client's password may have been outdated too.
        """
        is_deleted = self._acl.users.get(user.name) is not user
        is_login_outdated = login is not None and not user.accepts_all_of(login)
        if is_deleted or is_login_outdated or self._acl.denial(user, spec, argv):
            raise CommandError("NOPERM Nothing was changed, because this user has lost its rights meanwhile")

    def copy_of(self, user: User) -> User:
        """Return a copy that later changes of the user do not affect, for the `login` of `check_rights`."""
        return user.with_rules((), self._acl.rules)

    def check_requirepass(self, password: bytes, default: Entry | None) -> None:
        """Raise ChangeError if the shared default user lacks this password.

        `default` is the entry of that user. The next start would put its passwords back.
        """
        if default is not None and _rule_for(password) not in default.value:
            raise ChangeError("requirepass", "the default user is shared, so use ACL SETUSER default first")

    def check_replacement(self, old: Entry, new: Entry) -> None:
        """Raise CommandError if replacing `old` by `new` would lock the nodes out of each other."""
        before = {old.name: self._user_of(old) if old.value else None}
        after = {new.name: self._user_of(new) if new.value else None}
        self._check_logins({**self._acl.users, **before}, after)

    def _put(self, changes: Mapping[bytes, User | None], batch: WriteBatch) -> None:
        """Add the changed users to `batch`, unless that would lock the nodes out. None deletes a user."""
        self._check_logins(self._acl.users, changes)
        for name, user in changes.items():
            batch.put(USER, name, *(describe_rules(user) if user else ()))

    def _check_logins(
        self, before: Mapping[bytes, User | None], changes: Mapping[bytes, User | None]
    ) -> None:
        """Raise CommandError if these changes would keep the nodes from logging in on each other."""
        old = before[DEFAULT]
        new = changes.get(DEFAULT)
        drops_password = old and new and new.needs_no_password and not old.needs_no_password
        if drops_password and self._is_protected:
            raise CommandError(
                "ERR This change would lock the nodes out of each other: without a password for the default"
                " user, protected-mode refuses them. First turn that off on all of them"
            )
        for login in filter(None, [own_login(self._context.config), *sorted(self._peer_logins())]):
            if self._abilities(login, before) - self._abilities(login, {**before, **changes}):
                raise CommandError(
                    b"ERR This change would lock the nodes out of each other: they log in as '%b'."
                    b" First give all of them another masteruser and masterauth" % login.user
                )

    @property
    def _is_protected(self) -> bool:
        """Whether `protected-mode` is on and some peer is not on loopback."""
        cluster = self._context.cluster
        peers = cluster.view.others() if cluster is not None and self._context.config.protected_mode else ()
        return any(node.ip and not node.ip.startswith(("127.", "::1")) for node in peers)

    def _abilities(self, login: Login, users: Mapping[bytes, User | None]) -> set[bytes]:
        """Return the internal commands that a login may run. After a failed AUTH, it is the default user."""
        user = users.get(login.user)
        if user is None or not (user.is_open or (user.enabled and login.digest.decode() in user.passwords)):
            user = users[DEFAULT]
            if user is None or not user.is_open:
                return set()
        specs = {name: find([name]) for name in BETWEEN_NODES}
        allowed = {name for name, spec in specs.items() if spec and not self._acl.denial(user, spec, [name])}
        config = self._context.config
        if (config.cluster_plain_port or config.cluster_plain_tls_port) and not user.is_limited:
            allowed.add(b"PLAIN-LINK")  # it needs all commands, keys and channels
        return allowed

    # --- entries -----------------------------------------------------------------------------------

    def apply(self, entries: Sequence[Entry]) -> None:
        """Create, update and delete ACL users to match these entries."""
        acl = self._acl
        users = {entry.name: self._user_of(entry) for entry in entries if entry.value}
        cluster = self._context.cluster
        # While this node catches up, clients may have logged in with passwords that these entries revoke.
        if cluster is not None and cluster.settings.awaits_shared_state and len(cluster.view.nodes) > 1:
            acl.disconnect_outdated_logins(users)
        acl.update(users, [entry.name for entry in entries if not entry.value and entry.name != DEFAULT])
        password = self._context.config.requirepass.encode("utf-8", "surrogateescape")
        if password and DEFAULT in users and digest_of(password) not in acl.default.passwords:
            text = "requirepass has no effect on clients: the shared default user does not have that password"
            self._context.log(Level.WARNING, text)

    def _user_of(self, entry: Entry) -> User:
        """Build an ACL user from its entry.

        Leave out the rules about commands that only other nodes have, such as those of a plug-in.
        """
        rules = list(entry.value)
        context = self._acl.rules
        while True:
            try:
                return User(entry.name, context).with_rules(rules, context)
            except RuleError as error:
                self._context.log(Level.WARNING, f"The shared user {entry.name!r} lacks a rule here: {error}")
                rules.remove(error.rule)
