"""Advice for a command that a client has sent twice."""

from __future__ import annotations

import re

from shoal.cli.embedded.rules import ReceivedCommand
from shoal.cli.exploring.commands import SCRIPTS, with_conditions

KEEP_UNTIL_DONE = "Move the element to another key (LMOVE), and delete it there when it is done."

_BY_COMMAND = {
    r"B?[LR]M?POP|B?ZM?POP(MIN|MAX)?|SPOP": f"the retry took the next element. {KEEP_UNTIL_DONE}",
    r"H?GETDEL": "the retry found nothing. Read the value first, and delete it when it is used.",
    r"B?LMOVE|B?RPOPLPUSH|XREADGROUP|X(AUTO)?CLAIM": (
        "the retry took the next element. Read the pending ones before you take a new one."
    ),
    r"[LR]PUSHX?|LINSERT|XADD|APPEND|S?PUBLISH|JSON\.\w+APPEND": (
        "the retry added a duplicate. Give each item an ID, and skip known IDs."
    ),
    r".*(INCR|DECR).*": "the retry applied it twice. Deduplicate by request ID.",
    r"[HM]?SETNX|SET .*NX.*": "the retry found its own key. Store a unique token, and accept a key with it.",
}
_FOR_SCRIPTS = "The retry ran the script twice. Make it idempotent: store its result under a request ID."
_FOR_WATCH = "The retry read its own change. Store a request ID with the change, and check that first."
_FOR_OTHERS = "The retry found the work done, and got another reply. Accept that reply, or read the state."


def remedy_for_retry(command: ReceivedCommand) -> str:
    """Explain why running a command twice does harm, and what usually helps."""
    parts = (command, *command.queued)
    for pattern, advice in _BY_COMMAND.items():
        for part in parts:
            if re.fullmatch(pattern, part.name) or re.fullmatch(pattern, with_conditions(part)):
                return f"{with_conditions(part)} is not idempotent, so {advice}"
    if any(part.name in SCRIPTS for part in parts):
        return _FOR_SCRIPTS
    return _FOR_WATCH if command.watched else _FOR_OTHERS
