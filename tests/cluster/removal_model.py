"""All histories of one slot on one node, to check `find_removal` and the rules around it.

The node has the slot's keys in memory and in a file. The other shard, the operator and the job take their
steps in any order, and a full disk only delays the job. Each rule can be turned off, to show that it is
needed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple

from shoal.cluster.state.handoff_state import DELETING, FINISHED, PAUSED_ON_SOURCE, Handoff, Stage
from shoal.cluster.state.removal import Holdings, Removal, find_removal
from shoal.node.persistence.unserved_slots import marks_unserved

SLOT = 1
PEER = "a" * 40
RULES = (
    "refusal",
    "stays stray",
    "peer is dropped",
    "word of the target",
    "whole values",
    "marks",
    "saved deletion",
)


class Keys(NamedTuple):
    is_partial: bool = False
    is_outdated: bool = False
    """Whether another shard has served the slot since this node last did."""
    is_elsewhere: bool = False
    """Whether another shard has had these keys."""


class State(NamedTuple):
    owner: str = "we"
    """Or "other" or "nobody"."""
    is_importing: bool = False
    is_left_open: bool = False
    is_stray: bool = False
    handoff: Handoff | None = None
    is_accepted: bool = False
    memory: Keys | None = Keys()
    file: Keys | None = Keys()
    is_marked: bool = False
    is_kept: bool = False
    """Whether a kept copy has the whole values in memory."""
    was_disturbed: bool = False
    """Whether the history has a crash or a forced command."""
    fault: str = ""


class Model:
    def __init__(self, without: str = "", find: Callable[[Holdings], Removal] = find_removal) -> None:
        self._without = without
        self._find = find

    def _has(self, rule: str) -> bool:
        assert rule in RULES
        return rule != self._without

    def removal(self, state: State) -> Removal:
        holdings = Holdings(
            in_use=SLOT * (state.owner == "we" or state.is_importing),
            foreign=SLOT * (state.owner == "other"),
            left_open=SLOT * state.is_left_open,
            stray=SLOT * (state.is_stray and self._has("stays stray")),
            handoffs=[state.handoff] if state.handoff else [],
        )
        return self._find(holdings)

    def _settled(self, state: State) -> State:
        """Apply what the state machine does after each event, and judge the result."""
        if state.owner == "we" or state.handoff:
            state = state._replace(is_left_open=False)
        is_unused = bool(self.removal(state).slots) and not state.handoff
        if is_unused and state.is_left_open and state.memory and not state.is_stray:
            return state._replace(fault="keys are removed that a repair needs")
        state = state._replace(is_stray=is_unused and (state.is_stray or state.memory is not None))
        keys = state.memory
        is_paused = state.handoff is not None and (
            state.handoff.stage in PAUSED_ON_SOURCE or state.handoff.is_cut_short
        )
        if keys and not is_paused and (state.owner == "we" or state.is_importing):
            if keys.is_partial:
                return state._replace(fault="a partial value is served")
            if keys.is_outdated:
                return state._replace(fault="unreadable keys are served again")
        return state

    def steps(self, state: State) -> Iterator[tuple[str, State]]:
        for moves in (self._migrations, self._commands, self._failures, self._job):
            for name, following in moves(state):
                yield name, following if following.fault else self._settled(following)

    def _migrations(self, state: State) -> Iterator[tuple[str, State]]:
        handoff = state.handoff
        stage = handoff and handoff.stage

        def at(stage: Stage, epoch: int = 1) -> Handoff:
            return Handoff("n", stage, SLOT, PEER, "", epoch)

        if not (handoff or state.is_importing or state.is_stray):
            if state.owner == "we" and state.memory:
                yield "grant", state._replace(handoff=at(Stage.LEAVING), is_accepted=False)
            if state.owner == "other" and not state.memory:
                part = Keys(is_partial=True, is_elsewhere=True)
                yield (
                    "begin import",
                    state._replace(handoff=at(Stage.ARRIVING, 0), memory=part, is_kept=False),
                )
        if handoff and stage is Stage.LEAVING and state.owner == "we":
            yield "refusal", state._replace(handoff=None)
            given = _left(state, is_elsewhere=True)
            yield "claim of the target", given._replace(handoff=at(Stage.GIVEN), is_accepted=True)
            taken = _left(state._replace(was_disturbed=True), is_elsewhere=False)
            yield "forced claim of the target", taken._replace(handoff=at(Stage.GIVEN))
        if handoff and stage is Stage.GIVEN:
            is_proof = state.is_accepted or not self._has("word of the target")
            yield "trim", state._replace(handoff=at(Stage.TRIMMING) if is_proof else None)
        if handoff and stage is Stage.ARRIVING:
            discarding = Handoff("n", Stage.DISCARDING, SLOT, handoff.peer, "", handoff.epoch)
            yield "failure", state._replace(handoff=discarding)
            if handoff.has_peer and handoff.may_be_partial and state.memory:
                yield "last value", state._replace(handoff=at(Stage.ARRIVING), memory=Keys(is_elsewhere=True))
            elif handoff.has_peer and state.memory and state.owner == "other":
                yield "own claim", state._replace(handoff=None, owner="we", memory=Keys(), is_kept=False)

    def _commands(self, state: State) -> Iterator[tuple[str, State]]:
        if state.handoff:
            return
        forced = state._replace(was_disturbed=True)
        if state.owner == "we":
            yield "slot is forced away", _left(forced, is_elsewhere=False)
            yield "DELSLOTS", forced._replace(owner="nobody", is_left_open=True)
        elif not (state.is_stray and self._has("refusal")):
            yield "slot is forced here", forced._replace(owner="we", is_importing=False)
            yield "IMPORTING", state._replace(is_importing=True)
        if state.owner == "nobody" and not (state.is_importing or state.is_left_open):
            # With one of those marks, the keys stay and a repair brings them back, as in Redis.
            yield "other shard adds the slot", _left(forced, is_elsewhere=False)
        if state.owner == "other":
            yield "owner is forgotten", forced._replace(owner="nobody")
        if state.is_importing:
            yield "key arrives", state._replace(memory=state.memory or Keys(), is_kept=False)
            yield "STABLE", forced._replace(is_importing=False, is_left_open=True)

    def _failures(self, state: State) -> Iterator[tuple[str, State]]:
        handoff = state.handoff
        is_marked = bool(self.removal(state).to_keep) or bool(handoff and marks_unserved(handoff))
        yield "save", state._replace(file=state.memory, is_marked=is_marked and self._has("marks"))
        restarted = state._replace(is_left_open=False, is_stray=False, is_accepted=False, was_disturbed=True)
        # An unmarked file from before the slot left is an old snapshot, which Redis would load too.
        if state.is_marked or state.owner == "other" or not (state.file and state.file.is_outdated):
            is_hidden = state.owner == "other" and not (state.is_importing or handoff)
            is_removed = state.is_marked and not (is_hidden and state.file and not state.file.is_partial)
            memory = None if is_removed else state.file  # at startup, to a kept copy
            yield "crash", restarted._replace(memory=memory, is_kept=False)
        if handoff and state.memory:
            # A replica has missed that the migration failed or succeeded, and the slot was forced away later.
            missed = _left(restarted, is_elsewhere=False)
            if handoff.stage is Stage.LEAVING:
                yield (
                    "outdated takeover",
                    missed._replace(handoff=Handoff("n", Stage.GIVEN, SLOT, PEER, "", 1)),
                )
            elif handoff.stage in DELETING:
                inherited = handoff.without_peer() if self._has("peer is dropped") else handoff
                yield "outdated takeover", missed._replace(handoff=inherited)
                if handoff.may_be_partial:
                    yield "takeover after the claim", restarted._replace(handoff=inherited, owner="we")

    def _job(self, state: State) -> Iterator[tuple[str, State]]:
        removal = self.removal(state)
        keys = state.memory
        is_wanted = state.owner == "we" or state.is_importing or state.is_left_open
        if keys and removal.slots and is_wanted and not (state.is_stray or state.handoff):
            yield "remove", state._replace(fault="keys are removed that a client or a repair needs")
        elif keys and removal.to_keep and not state.is_kept:
            fault = ""
            if keys.is_partial and not (removal.partial and self._has("whole values")):
                fault = "a partial value is kept"
            elif not state.was_disturbed:
                fault = "a copy is kept without a crash or a forced command"
            yield "keep", state._replace(is_kept=True, fault=fault)
        elif keys and removal.slots:
            fault = "" if state.is_kept or keys.is_elsewhere else "a last copy is destroyed"
            yield "delete", state._replace(memory=None, fault=fault)
        elif not keys and (state.file is None or not self._has("saved deletion")):
            is_finished = state.handoff is not None and state.handoff.stage in FINISHED
            if is_finished or state.is_stray:
                yield "end", state._replace(handoff=None, is_stray=False, is_kept=False)

    def search(self) -> tuple[int, str]:
        """Return the number of states, and the shortest history with a fault if there is one."""
        histories = {State(): ""}
        queue = deque(histories)
        while queue:
            state = queue.popleft()
            for name, following in self.steps(state):
                history = f"{histories[state]}{name}; "
                if following.fault:
                    return len(histories), history + following.fault
                if following not in histories:
                    histories[following] = history
                    queue.append(following)
        return len(histories), ""


def _left(state: State, *, is_elsewhere: bool) -> State:
    """Return the state in which the other shard serves the slot."""

    def outdated(keys: Keys | None) -> Keys | None:
        return keys and keys._replace(is_outdated=True, is_elsewhere=is_elsewhere)

    return state._replace(owner="other", memory=outdated(state.memory), file=outdated(state.file))
