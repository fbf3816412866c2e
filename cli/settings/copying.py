"""Gives a new node the functions, directives and users of a member, before it joins.

What cannot be copied is collected, so that the caller can refuse the node or accept it as it is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import trio

from shoal.cli.console.output import Printer, text_of
from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client, Command, Credentials, connected
from shoal.cli.settings.differences import Comparison
from shoal.cli.settings.directives import (
    Directives,
    is_about_data,
    is_default,
    is_secret,
    is_shared,
    may_show,
    meaning,
    shown,
)
from shoal.cli.settings.libraries import send_library
from shoal.cli.settings.reading import Settings, reason_of
from shoal.cli.settings.users import DEFAULT, Catalog, User
from shoal.cli.tasks import POLL_SECONDS
from shoal.cli.topology.discovery import read_info
from shoal.cli.topology.views import LiveNode

_AOF_SECONDS = 60.0
_REPLICATION_LOGIN = {"masteruser", "masterauth"}


def most_typical_primary(comparison: Comparison) -> LiveNode:
    """The primary with slots that differs least from most nodes. Ties go to the first."""
    minorities = (variant for each in comparison.differences() for variant in each.variants[1:])
    oddities = Counter(node.id for variant in minorities for node in variant.nodes)
    primaries = (node for node in comparison.nodes if node.is_primary)
    return min(primaries, key=lambda node: (not node.entry.ranges, oddities[node.id]))


@dataclass(slots=True)
class Copier:
    """Changes the node behind `link`, which had the settings `own`, to be like `model`."""

    link: Client
    own: Settings
    model: Settings
    printer: Printer
    keeps_choices: bool
    """Whether an operator has configured the node. Then only what has its default changes."""
    changed: set[str] = field(default_factory=set)
    """Has "directives" and "users", if any were copied."""
    omissions: list[str] = field(default_factory=list)
    """A sentence for each thing that the node needs for its keys, and has not got."""

    async def copy_functions(self, member: Client) -> None:
        """Load the model's function libraries on the new node.

        Call this first, because `maxmemory` or `min-replicas-to-write` can make the node refuse them.

        Every version can load the code, but not the dump of a later one. So the dump is only for a user who
        may not read or load the code.
        """
        if self.model.functions is None:
            await self._restore_functions(member)
        for name in self.model.broken_libraries:
            self.printer.warning(
                f"The function library {text_of(name)} has failed to load on {self.model.address}, so it "
                "cannot run on any node. Replace or delete it there."
            )
        for name, code in (self.model.functions or {}).items():
            if code == (self.own.functions or {}).get(name):
                continue
            try:
                await send_library(self.link, code, replace=False)
            except ReplyError as error:
                if error.code != "NOPERM":
                    raise self._not_taken(error) from None
                await self._restore_functions(member)
                return
            self.printer.line(f"   function library {text_of(name)}: loaded")

    async def _restore_functions(self, member: Client) -> None:
        """Copy all function libraries with FUNCTION DUMP and RESTORE."""
        (dump,) = await member.call_many([("FUNCTION", "DUMP")])
        if isinstance(dump, bytes):
            (reply,) = await self.link.call_many([("FUNCTION", "RESTORE", dump)])
            if isinstance(reply, ReplyError):
                raise self._not_taken(reply)
            self.printer.line("   function libraries: restored")
        else:
            self._note_not_copied("functions", f"{member.address} refuses FUNCTION DUMP ({reason_of(dump)})")

    def _not_taken(self, refusal: ReplyError) -> ReplyError:
        """Return the error for libraries that the new node has refused, with a remedy."""
        remedy = "allow FUNCTION RESTORE" if refusal.code == "NOPERM" else "FUNCTION FLUSH it"
        return ReplyError(f"{self.own.address} does not take the cluster's functions ({refusal}); {remedy}")

    async def copy_directives(self, *, is_witness: bool) -> None:
        """Set the model's directives on the new node, except those that an operator has chosen there."""
        own = self.own.directives
        wanted = self.model.directives
        if own is None or wanted is None:
            self._note_unread("directives")
            return
        names = [name for name in _differing(own, wanted) if not (is_witness and is_about_data(name))]
        chosen = {name for name in names if self.keeps_choices and not is_default(name, own[name])}
        if chosen & _REPLICATION_LOGIN:  # half of each login would be none
            chosen |= _REPLICATION_LOGIN
        kept = []
        for name in names:
            if name in chosen:
                values = f" {shown(own[name])} (not {shown(wanted[name])})" if may_show(name) else ""
                kept.append(name + values)
            elif await self._change("directives", name, [("CONFIG", "SET", name, wanted[name])]):
                values = f"{shown(own[name])} -> {shown(wanted[name])}" if may_show(name) else "copied"
                self.printer.line(f"   {name}: {values}")
        self._warn_kept(kept, "CONFIG SET")
        if wanted.get("appendonly") == b"yes" and own.get("appendonly") != b"yes":
            await self._wait_for_aof()

    async def copy_users(self, catalog: Catalog, login: Credentials, credentials: Credentials) -> None:
        """Make the new node's ACL users match the model's.

        `link` has used `login`, and the tool uses `credentials` for the other nodes.

        The user of `link` changes last, because it may lose its permissions. If the tool will need another
        one, that must work before. So an interruption or a refusal never locks the tool out.
        """
        own = self.own.users
        wanted = self.model.users
        if own is None or wanted is None:
            self._note_unread("users")
            return
        current = _user_name(login)
        kept = []
        for name in sorted(own.keys() | wanted.keys(), key=lambda name: (name == current, name)):
            old = own.get(name)
            new = wanted.get(name)
            subject = f"user {text_of(name)}"
            if old and new and old.meaning(catalog) == new.meaning(catalog):
                continue
            if old and self.keeps_choices and not self._is_unconfigured(old, wanted):
                kept.append(subject)
                continue
            if name == current and current != _user_name(credentials):
                async with connected(self.link.address, credentials):
                    pass  # this raises unless the tool's next login works
            if await self._change("users", subject, self._user_commands(name, new)):
                written = "replaced" if old else "created"
                self.printer.line(f"   {subject}: {written if new else 'deleted'}")
        self._warn_kept(kept, "ACL SETUSER or ACL DELUSER")

    def _is_unconfigured(self, user: User, wanted: Mapping[bytes, User]) -> bool:
        """Whether it is the default user, with no password or one of the cluster's."""
        is_initial = user.is_initial(self.own.value("requirepass"))
        return is_initial and DEFAULT in wanted and user.hashes <= wanted[DEFAULT].hashes

    def _user_commands(self, name: bytes, user: User | None) -> list[Command]:
        if user is None:
            return [("ACL", "DELUSER", name)]
        commands: list[Command] = [("ACL", "SETUSER", name, *user.rules)]
        password = self.model.value("requirepass")
        if name == DEFAULT and self.model.directives and password != self.own.value("requirepass"):
            commands.insert(0, ("CONFIG", "SET", "requirepass", password))  # it resets the user's passwords
        return commands

    async def _change(self, kind: str, subject: str, commands: Sequence[Command]) -> bool:
        """Send the commands of one change, and note if the last of them fails. Returns whether it worked."""
        *_, reply = await self.link.call_many(commands)
        if not isinstance(reply, ReplyError):
            self.changed.add(kind)
            return True
        reason = reason_of(reply) if kind == "users" or may_show(subject) else reply.code
        problem = f"{self.own.address} did not take the {subject} of {self.model.address} ({reason})."
        if kind == "users" or is_about_data(subject) or is_secret(subject):
            self.omissions.append(problem)
        else:
            self.printer.warning(f"{problem} Configure it yourself.")
        return False

    async def _wait_for_aof(self) -> None:
        """Wait for the node's first AOF rewrite.

        Until its first rewrite has ended, a new AOF protects nothing.
        """
        deadline = trio.current_time() + _AOF_SECONDS
        while True:
            state = await read_info(self.link, "persistence")
            if state.get("aof_last_bgrewrite_status") == "err" or trio.current_time() > deadline:
                self.omissions.append(f"{self.own.address} has not written its AOF yet; see its log.")
                return
            if "1" not in (state.get("aof_rewrite_in_progress"), state.get("aof_rewrite_scheduled")):
                return
            await trio.sleep(POLL_SECONDS)

    def _note_unread(self, kind: str) -> None:
        self._note_not_copied(kind, self.model.refusals.get(kind) or self.own.refusals[kind])

    def _note_not_copied(self, kind: str, reason: str) -> None:
        self.omissions.append(f"No {kind} were copied, because {reason}.")

    def _warn_kept(self, subjects: Sequence[str], command: str) -> None:
        if subjects:
            self.printer.warning(
                f"{self.own.address} differs from {self.model.address}, and keeps its own "
                f"{', '.join(subjects)}. If that is a mistake, use {command}."
            )


def _differing(own: Directives, wanted: Directives) -> list[str]:
    """List the cluster-wide directives whose values differ.

    A directive that only one of the two servers has is left out.
    """
    names = sorted(filter(is_shared, own.keys() & wanted.keys()))
    return [name for name in names if meaning(name, own[name]) != meaning(name, wanted[name])]


def _user_name(credentials: Credentials) -> bytes:
    is_named = credentials.user is not None and credentials.password is not None
    return (credentials.user or "").encode("utf-8", "surrogateescape") if is_named else DEFAULT
