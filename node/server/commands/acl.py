"""ACL: manages users and their permissions.

With `cluster-shared-state`, `session.shared_state` is set, and a change of users is for all nodes. Its
`change` blocks the client until a majority has saved the result of the given function.
"""

from __future__ import annotations

from functools import partial

from shoal.cluster.effects import Level, LogLine
from shoal.node.commands.help import help_command
from shoal.node.commands.origins import Form, Origin, before, since
from shoal.node.commands.registry import command, container
from shoal.node.commands.reply_changes import Answered, ReplyChange
from shoal.node.commands.spec import Arg, Flag, RunsOn
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import OK, CommandError, Reply, SetReply
from shoal.node.server.acl.lines import AclError
from shoal.node.server.acl.selectors import Selector
from shoal.node.server.acl.users import DEFAULT
from shoal.node.server.emulation.emulation import Attempt
from shoal.node.server.server_session import ServerSession
from shoal.support.releases import Release

PASSWORD_BITS = 256
PASSWORD_MAX_BITS = 4096

_COMMON = Flag.NOSCRIPT | Flag.LOADING | Flag.STALE
_ADMIN = Flag.ADMIN | _COMMON
_SELECTORS = Form(
    "with selectors or key permissions",
    Origin(redis="7.0.0", error="ERR Error in ACL SETUSER modifier '{word}': Syntax error"),
    lambda arguments: next((rule for rule in arguments[1:] if rule.startswith((b"(", b"%"))), None),
)
_NO_FILE = (
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL"
    " SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in"
    " order to store users in the Redis configuration."
)
_CANNOT_SAVE = (
    "ERR There was an error trying to save the ACLs. Please check the server logs for more information"
)
_PER_USER = "O(N) for N users."

container(
    "ACL",
    group="server",
    since="6.0.0",
    summary="Groups the subcommands that manage users and their permissions.",
    runs_on=RunsOn.ENTRY,
)
help_command("ACL", since="6.0.0")

# --- users ---------------------------------------------------------------------------------------------


@command(
    "ACL|SETUSER",
    arity=-3,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    forms=(_SELECTORS,),
    complexity="O(N) for N given rules.",
    summary="Applies rules to a user, creating the user if necessary.",
    history=(
        ("6.2.0", "Accepts channel rules."),
        ("7.0.0", "Accepts selectors, and separate read and write permissions for keys."),
    ),
    arguments=(Arg("username"), Arg("rule", optional=True, multiple=True)),
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"),
    runs_on=RunsOn.ENTRY,
)
def acl_setuser(session: ServerSession, name: bytes, *rules: bytes) -> Reply:
    if session.emulation is not None:
        session.emulation.check_acl_rules(rules, Attempt(session, (b"ACL", b"SETUSER", name)))
    if shared := session.shared_state:
        return shared.change(session, partial(shared.users.set_user, name, rules))
    session.server.acl.update({name: session.server.acl.with_rules(name, rules)}, by=session)
    return OK


@command(
    "ACL|DELUSER",
    arity=-3,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    complexity="O(1) for a typical user, amortised.",
    summary="Deletes users and disconnects their clients.",
    arguments=(Arg("username", multiple=True),),
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"),
    runs_on=RunsOn.ENTRY,
)
def acl_deluser(session: ServerSession, *names: bytes) -> Reply:
    if DEFAULT in names:
        raise CommandError("ERR The 'default' user cannot be removed")
    if shared := session.shared_state:
        return shared.change(session, partial(shared.users.delete, names))
    return session.server.acl.update({}, names, session)


_SANITIZES = b"sanitize-payload"


def _omits_sanitizing(release: Release) -> bool:
    return release.series < (7, 2) or release.is_valkey_since(9, 1)


def _without_sanitizing(answered: Answered) -> Reply:
    """Omit a flag that is the default, from the reply of ACL GETUSER."""
    user = answered.reply
    return user and {
        **user,
        b"flags": SetReply([flag for flag in user[b"flags"].members if flag != _SANITIZES]),
    }


def _with_lists_of_patterns(answered: Answered) -> Reply:
    """Convert the reply of ACL GETUSER for Redis 6, which has no selectors, and flags for full access."""
    user = answered.reply
    if user is None:
        return None
    state, *flags = user[b"flags"].members
    everything = {b"keys": b"~*", b"channels": b"&*", b"commands": b"+@all"}
    full = [b"all" + field for field, rule in everything.items() if user[field] == rule]
    return {
        b"flags": SetReply([state, *full, *flags]),
        b"passwords": user[b"passwords"],
        b"commands": user[b"commands"],
        b"keys": [rule.partition(b"~")[2] for rule in user[b"keys"].split()],
        b"channels": [rule[1:] for rule in user[b"channels"].split()],
    }


def _with_databases(answered: Answered) -> Reply:
    """Add Valkey's field to the reply of ACL GETUSER. In Shoal, every user may select all databases."""
    if answered.reply is None:
        return None
    user = dict(answered.reply)
    selectors = [{**selector, b"databases": b"alldbs"} for selector in user.pop(b"selectors")]
    return {**user, b"databases": b"alldbs", b"selectors": selectors}


@command(
    "ACL|GETUSER",
    arity=3,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    complexity="O(N) for a user with N rules.",
    summary="Returns a user's flags, password hashes and permissions.",
    history=(
        ("6.2.0", "Returns channels."),
        ("7.0.0", "Returns selectors, and formats keys and channels as rules."),
    ),
    arguments=(Arg("username"),),
    runs_on=RunsOn.ENTRY,
    replies=(
        ReplyChange(_omits_sanitizing, _without_sanitizing),
        ReplyChange(before("7.0"), _with_lists_of_patterns),
        ReplyChange(since(valkey="9.1"), _with_databases),
    ),
)
def acl_getuser(session: ServerSession, name: bytes) -> Reply:
    user = session.server.acl.users.get(name)
    if user is None:
        return None
    return {
        b"flags": SetReply([*user.flags]),
        b"passwords": [digest.encode() for digest in user.passwords],
        **_permissions(user.root),
        b"selectors": [_permissions(selector) for selector in user.selectors[1:]],
    }


def _permissions(selector: Selector) -> dict[bytes, Reply]:
    return {
        b"commands": b" ".join(selector.full_command_rules),
        b"keys": b" ".join(selector.key_rules),
        b"channels": b" ".join(selector.channel_rules),
    }


@command(
    "ACL|USERS",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    complexity=_PER_USER,
    summary="Returns the names of all users.",
    runs_on=RunsOn.ENTRY,
)
def acl_users(session: ServerSession) -> Reply:
    return sorted(session.server.acl.users)


def _list_without_sanitizing(answered: Answered) -> Reply:
    return [line.replace(b" " + _SANITIZES, b"", 1) for line in answered.reply]


@command(
    "ACL|LIST",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    complexity=_PER_USER,
    summary="Returns every user as a line of an ACL file.",
    runs_on=RunsOn.ENTRY,
    replies=(ReplyChange(_omits_sanitizing, _list_without_sanitizing),),
)
def acl_list(session: ServerSession) -> Reply:
    return [*session.server.acl.lines]


@command(
    "ACL|WHOAMI",
    arity=2,
    flags=_COMMON,
    group="server",
    since="6.0.0",
    complexity="O(1)",
    summary="Returns the name of this connection's user.",
    runs_on=RunsOn.ENTRY,
)
def acl_whoami(session: ServerSession) -> Reply:
    return session.user.name


def _without_name(answered: Answered) -> Reply:
    reply: bytes = answered.reply
    named = b"User %b " % answered.arguments[0]
    return b"This user " + reply.removeprefix(named) if reply.startswith(named) else reply


@command(
    "ACL|DRYRUN",
    arity=-4,
    flags=_ADMIN,
    group="server",
    since="7.0.0",
    complexity="O(1).",
    summary="Checks whether a user may run a command, without running it.",
    arguments=(Arg("username"), Arg("command"), Arg("arg", optional=True, multiple=True)),
    runs_on=RunsOn.ENTRY,
    replies=(ReplyChange(before("7.2"), _without_name),),
)
def acl_dryrun(session: ServerSession, name: bytes, *line: bytes) -> Reply:
    argv = list(line)
    acl = session.server.acl
    table = session.server.table
    user = acl.users.get(name)
    if user is None:
        raise CommandError(b"ERR User '%b' not found" % name)
    # A container without its subcommand, such as CONFIG, exists, and gets the arity error below.
    if not table.knows(argv) and not (len(argv) == 1 and argv[0].lower() in table.subcommands):
        raise CommandError(b"ERR Command '%b' not found" % argv[0])
    spec = table.find(argv).spec
    refused = acl.denial(user, spec, argv)
    return OK if refused is None else refused.text(user, spec, argv)


# --- commands and passwords ----------------------------------------------------------------------------


@command(
    "ACL|CAT",
    arity=-2,
    flags=_COMMON,
    group="server",
    since="6.0.0",
    complexity="O(1): the command table has a fixed size.",
    summary="Returns all command categories, or the commands in one.",
    arguments=(Arg("categoryname", optional=True),),
    runs_on=RunsOn.ENTRY,
)
def acl_cat(session: ServerSession, *category: bytes) -> Reply:
    members = _categories(session)
    if not category:
        return [name.encode() for name in members]
    if len(category) > 1:
        raise bad_arguments("CAT")
    name = category[0].lower().decode("latin-1")
    if name not in members:
        raise CommandError(b"ERR Unknown category '%b'" % category[0][:128])
    listed = session.server.acl.catalog.in_category(name, members[name])
    # Redis's search module declares its commands in upper case, and clients look for them so.
    of_search = set(session.server.acl.catalog.in_category("search")) if "search" in members else ()
    return [(each.upper() if each in of_search else each).encode() for each in listed]


def _categories(session: ServerSession) -> dict[str, int]:
    """Return the bits of each category's commands, without those that the emulated server lacks."""
    catalog = session.server.acl.catalog
    emulation = session.emulation
    if emulation is None:
        return {name: category.members for name, category in catalog.categories.items()}
    offered = sum(entry.bit for entry in catalog if emulation.has(entry.spec))
    members = {name: category.members & offered for name, category in catalog.categories.items()}
    return {name: bits for name, bits in members.items() if bits}


@command(
    "ACL|GENPASS",
    arity=-2,
    flags=_COMMON,
    group="server",
    since="6.0.0",
    complexity="O(1)",
    summary="Returns a cryptographically random password.",
    arguments=(Arg("bits", "integer", optional=True),),
    runs_on=RunsOn.ENTRY,
)
def acl_genpass(session: ServerSession, *size: bytes) -> Reply:
    if len(size) > 1:
        raise bad_arguments("GENPASS")
    bits = require_integer(size[0]) if size else PASSWORD_BITS
    if not 0 < bits <= PASSWORD_MAX_BITS:
        raise CommandError(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number"
            f" up to {PASSWORD_MAX_BITS}"
        )
    digits = (bits + 3) // 4  # four bits per hex digit, rounded up
    try:
        return session.server.host.random_bytes(digits).hex()[:digits].encode()
    except OSError as error:
        raise CommandError(f"ERR No randomness to be had: {error.strerror}") from None


# --- the file ------------------------------------------------------------------------------------------


@command(
    "ACL|LOAD",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    complexity=_PER_USER,
    summary="Replaces all users with those in the ACL file.",
    runs_on=RunsOn.ENTRY,
)
def acl_load(session: ServerSession) -> Reply:
    _require_file(session)
    try:
        users = session.server.acl.read_file()
    except AclError as error:
        raise CommandError(f"ERR {error}") from None
    if shared := session.shared_state:
        return shared.change(session, partial(shared.config_edits.load_acl_file, users))
    session.server.acl.replace_all(users, session)
    if session.server.config.cluster_enabled:
        # The next start compares the file with these users, to find an operator's edits.
        session.server.shared_state.config_edits.note_acl_file(users)
    return OK


@command(
    "ACL|SAVE",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="6.0.0",
    complexity=_PER_USER,
    summary="Writes all users to the ACL file.",
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"),
    runs_on=RunsOn.ENTRY,
)
def acl_save(session: ServerSession) -> Reply:
    _require_file(session)
    server = session.server
    try:
        server.acl.save()
    except OSError as error:
        server.effects.append(LogLine(Level.WARNING, f"Writing ACL file for ACL SAVE: {error.strerror}"))
        raise CommandError(_CANNOT_SAVE) from None
    if server.config.cluster_enabled:
        # The next start must not take the saved file for an operator's edit, and apply it to all nodes.
        server.shared_state.config_edits.note_acl_file(server.acl.users)
    return OK


def _require_file(session: ServerSession) -> None:
    if not session.server.config.aclfile:
        raise CommandError(_NO_FILE)


def bad_arguments(subcommand: str) -> CommandError:
    """Return the error for a subcommand with too many arguments."""
    return CommandError(
        f"ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try ACL HELP."
    )
