"""A server's users: authentication, permission checks, and the effect of changes on connected clients."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.cluster.effects import Level
from shoal.node.commands.spec import CommandSpec
from shoal.node.resp.replies import CommandError
from shoal.node.server.acl.catalog import current_catalog
from shoal.node.server.acl.description import describe_line
from shoal.node.server.acl.lines import AclError, configured_users, read_acl_file
from shoal.node.server.acl.log import AclLog
from shoal.node.server.acl.permissions import (
    KEY_DENIED,
    AccessRequest,
    Denial,
    Reason,
    denial,
    may_read_every_key,
)
from shoal.node.server.acl.selectors import RuleError, has_spaces
from shoal.node.server.acl.users import (
    DEFAULT,
    RuleContext,
    UnmatchedParenthesis,
    User,
    default_user,
    join_selectors,
)
from shoal.node.server.clients.client_list import describe
from shoal.node.server.clients.revoking import has_forbidden_subscription
from shoal.node.server.state.client_state import AwaitsMajority
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

WRONG_PASSWORD = "WRONGPASS invalid username-password pair or user is disabled."
_SINCE_QUEUED = {
    Reason.COMMAND: "no permission to execute the command or subcommand",
    Reason.KEY: "no permission to touch the specified keys",
    Reason.CHANNEL: "no permission to access one of the channels used as arguments",
}
_FILE_AND_LINES = (
    "Configuring Redis with users defined in redis.conf and at the same setting an ACL file path is invalid."
    " This setup is very likely to lead to configuration errors and security holes, please define either an"
    " ACL file or declare users directly in your redis.conf, but not both."
)


class AccessControl:
    """Owns the users and the ACL log. Clients with unrestricted users bypass its checks."""

    def __init__(self, context: ServerContext) -> None:
        self.context = context
        self.catalog = current_catalog()
        self.default = default_user(self.rules)
        self.users = {DEFAULT: self.default}
        self.file_lines: dict[bytes, str] = {}
        """Each user's line in the ACL file, when that was last read."""
        self.log = AclLog()
        self.reset_statistics()

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self.denied: dict[Reason, int] = dict.fromkeys(Reason, 0)
        """The number of denials by reason, for INFO."""

    @property
    def rules(self) -> RuleContext:
        """What parsing an ACL rule depends on: the known commands, and whether new users get all channels."""
        return RuleContext(self.catalog, self.context.config.acl_pubsub_default == "allchannels")

    @property
    def lines(self) -> list[bytes]:
        """One line of rules per user, sorted by name."""
        return [describe_line(self.users[name]) for name in sorted(self.users)]

    # --- startup -----------------------------------------------------------------------------------

    def load_at_startup(self) -> None:
        """Load the users from the configuration or the ACL file. Raises AclError."""
        config = self.context.config
        if config.aclfile and config.users:
            raise AclError(_FILE_AND_LINES)
        users = configured_users(config.users, self.rules)
        for name in [name for name, user in users.items() if not user.enabled]:
            self.context.log(
                Level.NOTICE,
                f"The user '{name.decode('utf-8', 'replace')}' is disabled (there is no 'on' modifier in the"
                " user description). Make sure this is not a configuration error.",
            )
        self._replace(users)
        if config.aclfile:
            try:
                self.replace_all(self.read_file())
            except AclError as error:
                raise AclError(f"Aborting Redis startup because of ACL errors: {error}") from None

    def set_default_password(self, password: str) -> None:
        """Apply `requirepass`: replace the default user's passwords. An empty one means `nopass`."""
        change = b">" + password.encode("utf-8", "surrogateescape") if password else b"nopass"
        self._replace({DEFAULT: self.default.with_rules([b"resetpass", change], self.rules)})

    # --- authentication ----------------------------------------------------------------------------

    def authenticate(self, session: Session, name: bytes, password: bytes, command: bytes) -> None:
        """Log the client in as a user, or raise WRONGPASS."""
        user = self.users.get(name)
        if user is None or not user.accepts(password):
            self._record_denial(session, Reason.AUTH, _log_context(session), command, name)
            raise CommandError(WRONG_PASSWORD)
        session.become(user)

    def authenticate_by_certificate(self, session: Session, names: Sequence[bytes]) -> None:
        """Log the client in as the first enabled user that its certificate names, if there is one."""
        for name in names:
            user = self.users.get(name)
            if user is not None and user.enabled:
                session.become(user)
                return
        self._record_denial(session, Reason.TLS_CERT, _log_context(session), b"", names[0])

    # --- permissions -------------------------------------------------------------------------------

    def check(self, session: Session, spec: CommandSpec, argv: Sequence[bytes]) -> None:
        """Raise NOPERM if the client's user may not run the command."""
        # Another node's part of a query for all shards may count as PSYNC.
        spec = session.permitted_as(spec)
        refused = self._check_and_record(session, spec, argv, _log_context(session))
        if refused is not None:
            raise CommandError(b"NOPERM " + refused.text(session.user, spec))

    def check_queued(self, session: Session, spec: CommandSpec, argv: Sequence[bytes]) -> None:
        """Check a queued command again when EXEC is about to run it."""
        refused = self._check_and_record(session, spec, argv, b"multi")
        if refused is not None:
            raise CommandError(
                "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC"
                " call. This command is no longer allowed for the following reason: "
                + _SINCE_QUEUED[refused.reason]
            )

    def check_in_script(self, session: Session, spec: CommandSpec, argv: Sequence[bytes]) -> None:
        """Check a command that a script calls on behalf of the client."""
        refused = self._check_and_record(session, spec, argv, b"lua")
        if refused is not None:
            raise CommandError(b"ERR ACL failure in script: " + refused.text(session.user, spec))

    def deny_key(self, session: Session, subject: bytes) -> CommandError:
        """Record that a command was denied a key that is not among its arguments, and return the error."""
        self._record_denial(session, Reason.KEY, _log_context(session), subject, session.user.name)
        return CommandError(KEY_DENIED)

    def denial(self, user: User, spec: CommandSpec, argv: Sequence[bytes]) -> Denial | None:
        """Return why a user may not run a command, or None. Nothing is logged or counted."""
        return denial(user, AccessRequest(spec, argv, self.catalog))

    def may_read_every_key(self, user: User, spec: CommandSpec, argv: Sequence[bytes]) -> bool:
        """Whether the command may read keys that are not among its arguments."""
        return may_read_every_key(user, AccessRequest(spec, argv, self.catalog))

    def _check_and_record(
        self, session: Session, spec: CommandSpec, argv: Sequence[bytes], where: bytes
    ) -> Denial | None:
        """Return why the client may not run a command, or None. A denial is counted, and added to ACL LOG."""
        refused = self.denial(session.user, spec, argv)
        if refused is not None:
            is_command = refused.reason is Reason.COMMAND
            subject = spec.full_name.encode() if is_command else argv[refused.position]
            self._record_denial(session, refused.reason, where, subject, session.user.name)
        return refused

    def _record_denial(
        self, session: Session, reason: Reason, where: bytes, subject: bytes, user: bytes
    ) -> None:
        self.denied[reason] += 1
        limit = self.context.config.acllog_max_len
        self.log.add(reason, where, subject, user, describe(session), session.now_ms, limit)

    # --- changes -----------------------------------------------------------------------------------

    def with_rules(self, name: bytes, args: Sequence[bytes], base: User | None = None) -> User:
        """Return the user that ACL SETUSER would make of `base`, or else of the one in force."""
        if has_spaces(name):
            raise CommandError("ERR Usernames can't contain spaces or null characters")
        rules = self.rules
        try:
            return (base or self.users.get(name) or User(name, rules)).with_rules(join_selectors(args), rules)
        except UnmatchedParenthesis as error:
            raise CommandError(f"ERR Unmatched parenthesis in acl selector starting at '{error}'.") from None
        except RuleError as error:
            rule = error.rule.decode("utf-8", "replace")
            raise CommandError(f"ERR Error in ACL SETUSER modifier '{rule}': {error}") from None

    def update(
        self, users: dict[bytes, User], deleted: Iterable[bytes] = (), by: Session | None = None
    ) -> int:
        """Add, change and delete users, and disconnect the clients concerned. Returns how many it deleted."""
        removed = [self.users.pop(name) for name in dict.fromkeys(deleted) if name in self.users]
        if changes := {self.users[name]: user for name, user in users.items() if name in self.users}:
            # First, because `_replace` overwrites the old rules that this compares with.
            self._disconnect_subscribers(changes, by)
            self._replace(users)
        else:
            self.users |= users  # all are new, so no client is affected
        if removed:
            self._disconnect_users(removed, by)
        return len(removed)

    def read_file(self) -> dict[bytes, User]:
        """Return the users in the ACL file. Raises AclError."""
        path = self.context.config.aclfile
        try:
            text = self.context.host.read_file(path)
        except OSError as error:
            raise AclError(f"Error loading ACLs, opening file '{path}': {error.strerror}") from None
        users = read_acl_file(path, text, self.rules)
        lines = filter(None, (line.strip(" \t\r") for line in text.split("\n")))
        self.file_lines = {line.split(" ")[1].encode("utf-8", "surrogateescape"): line for line in lines}
        return users

    def replace_all(self, users: dict[bytes, User], by: Session | None = None) -> None:
        """Make `users` the only users. `by` is the client that asks for it, which still gets its reply."""
        self.update(users, [name for name in self.users if name not in users], by)

    def save(self) -> None:
        """ACL SAVE: write all users to the ACL file. Raises OSError."""
        text = "".join(f"{line.decode('utf-8', 'surrogateescape')}\n" for line in self.lines)
        path = self.context.config.aclfile
        self.context.host.rewrite_file(path, lambda old: text)
        self.log_newer_rules(path)

    def log_newer_rules(self, path: str) -> None:
        """Log a notice if Redis 7.0 would reject the rules that were just written to `path`."""
        rules = [
            name
            for user in self.users.values()
            for selector in user.selectors
            for name in selector.command_rules
        ]
        newer = sorted({name.decode("utf-8", "replace") for name in rules if self.catalog.is_newer(name)})
        if newer:
            self.context.log(
                Level.NOTICE,
                f"{path} has rules about commands that Redis 7.0 does not know: {', '.join(newer)}.",
            )

    def _replace(self, users: dict[bytes, User]) -> None:
        """Add or update users. An existing user is updated in place, because sessions refer to it."""
        for name, user in users.items():
            if name in self.users:
                self.users[name].copy_from(user)
            else:
                self.users[name] = user
        for session in self.context.sessions.values():
            session.user_changed()  # it caches whether it is restricted, and whether it must log in

    # --- connected clients -------------------------------------------------------------------------

    def disconnect_outdated_logins(self, users: dict[bytes, User]) -> None:
        """Disconnect the clients whose login these versions of their users might have refused.

        They have logged in before this node learned of the change from the rest of the cluster.
        """
        for session in list(self.context.sessions.values()):
            new = users.get(session.user.name)
            if new is not None and not session.must_authenticate and not new.accepts_all_of(session.user):
                self._disconnect(session, None)

    def _disconnect_users(self, users: Sequence[User], by: Session | None) -> None:
        """Log out and disconnect the clients of users that were deleted."""
        for session in [client for client in self.context.sessions.values() if client.user in users]:
            session.user = self.default
            session.authenticated = False
            self._disconnect(session, by)

    def _disconnect_subscribers(self, changes: dict[User, User], by: Session | None) -> None:
        """Disconnect clients whose subscriptions become forbidden. `changes` maps old users to new ones."""
        for session in list(self.context.sessions.values()):
            new = changes.get(session.user)
            if new is not None and has_forbidden_subscription(session, session.user, new):
                self._disconnect(session, by)

    def _disconnect(self, session: Session, by: Session | None) -> None:
        """Disconnect a client. The one that made the change gets its reply first.

        So does one that is waiting for other nodes to store its change: it is closed after that reply.
        """
        if session is by:
            session.close_after_reply()
        elif isinstance(session.blocked, AwaitsMajority):
            session.blocked.must_close = True
        else:
            self.context.drop(session)


def _log_context(session: Session) -> bytes:
    """Return the `context` field of an ACL LOG entry."""
    return b"multi" if session.transaction is not None or session.in_exec else b"toplevel"
