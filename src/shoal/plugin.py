"""The interface for plug-ins. `deploy/plug-ins/README.md` is its manual, and `shoal.type_kit` tests a type.

A plug-in is a module that a node imports at startup. It declares commands, types, observers, directives and
timers with the functions here.
"""

from shoal.cluster.slots import key_slot
from shoal.node.commands.budget import Budget
from shoal.node.commands.call import Call, KeyLimits, KeyWait, Steps
from shoal.node.commands.lazy_functions import lazy
from shoal.node.commands.registry import command, container, describe_plug_in
from shoal.node.commands.shard_query import Answers, ShardQuery
from shoal.node.commands.spec import (
    Arg,
    Flag,
    KeyUse,
    Merged,
    RunsOn,
    all_keys,
    block,
    counted_keys,
    key_arg,
    key_at,
    one_key,
    one_of,
    token,
)
from shoal.node.dataset.algorithms.numbers import require_float, require_integer
from shoal.node.dataset.database import Database
from shoal.node.dataset.observers import Change, KeyEvent, KeyIndex, KeyObserver
from shoal.node.dataset.types.hashes import HashValue, new_hash
from shoal.node.dataset.types.module_values import (
    Float32,
    Item,
    Items,
    Loading,
    ModuleData,
    ModuleValue,
    Pages,
    data_type,
    lazy_type,
)
from shoal.node.dataset.types.values import Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import (
    NO_REPLY,
    NULL_ARRAY,
    OK,
    CommandError,
    Encodable,
    Pairs,
    Reply,
    SetReply,
    Status,
)
from shoal.node.resp.writer import encode_reply
from shoal.node.server.config.directive_types import (
    NO_EFFECT,
    Choice,
    DirectiveError,
    Integer,
    Memory,
    Text,
    YesNo,
)
from shoal.node.server.config.extensions import Execute, Setting, directive, info_sections, subscribe, timer

__all__ = [
    # commands
    "command", "container", "describe_plug_in", "Call", "Database", "KeyWait", "Flag", "KeyUse",
    "one_key", "all_keys", "key_at", "counted_keys", "Arg", "key_arg", "token", "one_of", "block",
    "require_integer", "require_float", "RunsOn", "Merged",
    # long commands
    "Budget", "Steps",
    # commands for all shards
    "ShardQuery", "Answers", "KeyLimits", "key_slot",
    # replies
    "Reply", "CommandError", "OK", "NO_REPLY", "NULL_ARRAY", "Status", "SetReply", "Pairs", "Encodable",
    "encode_reply",
    # types
    "data_type", "ModuleValue", "ModuleData", "Item", "Items", "Loading", "Float32", "Value", "HashValue",
    "Pages", "new_hash",
    # observers
    "subscribe", "KeyIndex", "KeyObserver", "KeyEvent", "Change",
    # directives and timers
    "directive", "Integer", "Memory", "YesNo", "Text", "Choice", "DirectiveError", "timer", "Execute",
    "Setting", "NO_EFFECT",
    # INFO
    "info_sections",
    # code that is imported on first use
    "lazy", "lazy_type",
    # compiled code
    "IS_COMPILED",
]  # fmt: skip
