"""A server's users: authentication, permission checks, and the effect of changes on connected clients."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from shoal.cluster.effects import Level, Note
from shoal.node.commands.registry import COMMANDS
from shoal.node.commands.spec import CommandSpec
from shoal.node.resp.replies import CommandError
from shoal.node.server.acl.catalogue import Catalogue
from shoal.node.server.acl.description import describe_line
from shoal.node.server.acl.lines import AclError, configured_users, read_acl_file
from shoal.node.server.acl.log import AclLog
from shoal.node.server.acl.permissions import Denial, Reason, Request, denial, may_read_every_key
from shoal.node.server.acl.revoking import hears_too_much
from shoal.node.server.acl.selectors import RuleError, has_spaces
from shoal.node.server.acl.users import (
    DEFAULT,
    Rules,
    UnmatchedParenthesis,
    User,
    default_user,
    joined_selectors,
)
from shoal.node.server.clients.client_list import describe

if TYPE_CHECKING:
    from shoal.node.server.server import Server
    from shoal.node.server.session import Session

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

    def __init__(self, server: Server) -> None:
        self.server = server
        self.catalogue = Catalogue(COMMANDS)
        self.default = default_user(self.rules)
        self.users = {DEFAULT: self.default}
        self.log = AclLog()
        self.reset_statistics()

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self.denied: dict[Reason, int] = dict.fromkeys(Reason, 0)
        """The number of denials by reason, for INFO."""

    @property
    def rules(self) -> Rules:
        return Rules(self.catalogue, self.server.config.acl_pubsub_default == "allchannels")

    @property
    def requires_password(self) -> bool:
        """Whether clients must authenticate: the default user has a password or is disabled."""
        return not self.default.is_open

    @property
    def lines(self) -> list[bytes]:
        """One line of rules per user, sorted by name."""
        return [describe_line(self.users[name]) for name in sorted(self.users)]

    # --- startup -----------------------------------------------------------------------------------

    def load_at_startup(self) -> None:
        """Load the users from the configuration or the ACL file. Raises AclError."""
        config = self.server.config
        if config.aclfile and config.users:
            raise AclError(_FILE_AND_LINES)
        users = configured_users(config.users, self.rules)
        for name in [name for name, user in users.items() if not user.enabled]:
            self._tell(
                Level.NOTICE,
                f"The user '{name.decode('utf-8', 'replace')}' is disabled (there is no 'on' modifier in the"
                " user description). Make sure this is not a configuration error.",
            )
        self._replace(users)
        if config.aclfile:
            try:
                self.load()
            except AclError as error:
                raise AclError(f"Aborting Redis startup because of ACL errors: {error}") from None

    def set_default_password(self, password: str) -> None:
        """Apply `requirepass`: replace the default user's passwords. An empty one means `nopass`."""
        change = b">" + password.encode("utf-8", "surrogateescape") if password else b"nopass"
        self.default.take_over(self.default.changed([b"resetpass", change], self.rules))
        self.refresh_sessions()

    # --- authentication ----------------------------------------------------------------------------

    def authenticate(self, session: Session, name: bytes, password: bytes, command: bytes) -> None:
        """Log the client in as a user, or raise WRONGPASS."""
        user = self.users.get(name)
        if user is None or not user.accepts(password):
            self._note(session, Reason.AUTH, _context(session), command, name)
            raise CommandError(WRONG_PASSWORD)
        session.become(user)

    # --- permissions -------------------------------------------------------------------------------

    def check(self, session: Session, spec: CommandSpec, words: Sequence[bytes]) -> None:
        """Raise NOPERM if the client's user may not run the command."""
        refused = self._denied(session, spec, words, _context(session))
        if refused is not None:
            raise CommandError(b"NOPERM " + refused.text(session.user, spec))

    def check_queued(self, session: Session, spec: CommandSpec, words: Sequence[bytes]) -> None:
        """Check a queued command again when EXEC is about to run it."""
        refused = self._denied(session, spec, words, b"multi")
        if refused is not None:
            raise CommandError(
                "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC"
                " call. This command is no longer allowed for the following reason: "
                + _SINCE_QUEUED[refused.reason]
            )

    def check_in_script(self, session: Session, spec: CommandSpec, words: Sequence[bytes]) -> None:
        """Check a command that a script calls on behalf of the client."""
        refused = self._denied(session, spec, words, b"lua")
        if refused is not None:
            raise CommandError(b"ERR ACL failure in script: " + refused.text(session.user, spec))

    def denial(self, user: User, spec: CommandSpec, words: Sequence[bytes]) -> Denial | None:
        """Return why a user may not run a command, or None. Nothing is logged or counted."""
        return denial(user, Request(spec, words, self.catalogue))

    def may_read_every_key(self, user: User, spec: CommandSpec, words: Sequence[bytes]) -> bool:
        """Whether the command may read keys that are not among its arguments."""
        return may_read_every_key(user, Request(spec, words, self.catalogue))

    def _denied(
        self, session: Session, spec: CommandSpec, words: Sequence[bytes], context: bytes
    ) -> Denial | None:
        refused = self.denial(session.user, spec, words)
        if refused is not None:
            is_command = refused.reason is Reason.COMMAND
            what = spec.full_name.encode() if is_command else words[refused.position]
            self._note(session, refused.reason, context, what, session.user.name)
        return refused

    def _note(self, session: Session, reason: Reason, context: bytes, what: bytes, user: bytes) -> None:
        self.denied[reason] += 1
        limit = self.server.config.acllog_max_len
        self.log.note(reason, context, what, user, describe(session), session.now_ms, limit)

    # --- changes -----------------------------------------------------------------------------------

    def set_user(self, name: bytes, words: Sequence[bytes], by: Session) -> None:
        """ACL SETUSER: create or change a user atomically."""
        if has_spaces(name):
            raise CommandError("ERR Usernames can't contain spaces or null characters")
        rules = self.rules
        old = self.users.get(name)
        try:
            new = (old or User(name, rules)).changed(joined_selectors(words), rules)
        except UnmatchedParenthesis as error:
            raise CommandError(f"ERR Unmatched parenthesis in acl selector starting at '{error}'.") from None
        except RuleError as error:
            rule = error.rule.decode("utf-8", "replace")
            raise CommandError(f"ERR Error in ACL SETUSER modifier '{rule}': {error}") from None
        if old is None:
            self.users[name] = new
            return
        self._drop_listeners({old: new}, by)
        old.take_over(new)
        self.refresh_sessions()

    def delete(self, names: Iterable[bytes], by: Session) -> int:
        """ACL DELUSER: delete users and disconnect their clients. Return how many users existed."""
        gone = [self.users.pop(name) for name in dict.fromkeys(names) if name in self.users]
        self._end_sessions(gone, by)
        return len(gone)

    def load(self, by: Session | None = None) -> None:
        """ACL LOAD: replace all users with those in the ACL file. Raises AclError."""
        path = self.server.config.aclfile
        try:
            text = self.server.host.read_file(path)
        except OSError as error:
            raise AclError(f"Error loading ACLs, opening file '{path}': {error.strerror}") from None
        users = read_acl_file(path, text, self.rules)
        gone = [self.users.pop(name) for name in list(self.users) if name not in users]
        self._drop_listeners({old: users[name] for name, old in self.users.items()}, by)
        self._replace(users)
        self._end_sessions(gone, by)

    def save(self) -> None:
        """ACL SAVE: write all users to the ACL file. Raises OSError."""
        text = "".join(f"{line.decode('utf-8', 'surrogateescape')}\n" for line in self.lines)
        path = self.server.config.aclfile
        self.server.host.rewrite_file(path, lambda old: text)
        self.tell_of_newer_rules(path)

    def tell_of_newer_rules(self, path: str) -> None:
        """Log a notice if Redis 7.0 would reject the rules that were just written to `path`."""
        rules = [name for user in self.users.values() for one in user.selectors for name in one.command_rules]
        newer = sorted({name.decode("utf-8", "replace") for name in rules if self.catalogue.is_newer(name)})
        if newer:
            self._tell(
                Level.NOTICE,
                f"{path} has rules about commands that Redis 7.0 does not know: {', '.join(newer)}.",
            )

    def _replace(self, users: dict[bytes, User]) -> None:
        """Add or update users. An existing user is updated in place, because sessions refer to it."""
        for name, user in users.items():
            if name in self.users:
                self.users[name].take_over(user)
            else:
                self.users[name] = user
        self.refresh_sessions()

    # --- connected clients -------------------------------------------------------------------------

    def refresh_sessions(self) -> None:
        """A user has changed: let every session know whether it has to be looked at more closely."""
        for session in self.server.sessions.values():
            session.user_changed()

    def _end_sessions(self, users: Sequence[User], by: Session | None) -> None:
        for session in [one for one in self.server.sessions.values() if one.user in users]:
            session.user = self.default
            session.authenticated = False
            self._end(session, by)

    def _drop_listeners(self, changes: dict[User, User], by: Session | None) -> None:
        """Disconnect clients whose subscriptions become forbidden. `changes` maps old users to new ones."""
        for session in list(self.server.sessions.values()):
            new = changes.get(session.user)
            if new is not None and hears_too_much(session, session.user, new):
                self._end(session, by)

    def _end(self, session: Session, by: Session | None) -> None:
        """Disconnect a client. The one that made the change gets its reply first."""
        if session is by:
            session.close_after_reply()
        else:
            self.server.context.drop(session)

    def _tell(self, level: Level, text: str) -> None:
        self.server.effects.append(Note(level, text))


def _context(session: Session) -> bytes:
    return b"multi" if session.transaction is not None or session.in_exec else b"toplevel"
