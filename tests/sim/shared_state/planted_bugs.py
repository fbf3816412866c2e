"""Each function breaks one rule of the shared state. The simulator must notice, or it proves nothing."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster.voters import reconfiguration
from shoal.node.server.cluster.shared_state.ballots import Ballots
from shoal.node.server.cluster.shared_state.entries import EntryTable
from shoal.node.server.cluster.shared_state.libraries import SharedLibraries
from shoal.node.server.cluster.shared_state.peers import Peers
from shoal.node.server.cluster.shared_state.shared_state import UNCHANGED, SharedState
from shoal.node.server.cluster.shared_state.store import Store
from tests.sim.harness.bugs import bug
from tests.sim.shared_state.trial import NewVoters


@bug("revived", feature="shared", fault="kill", first_seed=2)
def drop_deletion_entries(patch: MonkeyPatch) -> None:
    """A node applies a deletion and passes it on, but leaves it out of its file and its full answers."""
    encode = EntryTable.encode

    def encode_present(table, keys=None):
        present = [key for key, entry in table.entries.items() if entry.value]
        return encode(table, present if keys is None else keys)

    patch.setattr(EntryTable, "encode", encode_present)


@bug("revived", feature="shared small", fault="kill", first_seed=2)
def serve_before_catching_up(patch: MonkeyPatch) -> None:
    patch.setattr(Peers, "has_heard_majority", lambda peers: True)
    patch.setattr(Peers, "awaits_stragglers", lambda peers, version: False)


@bug("undone|revived", feature="shared small", fault="isolation", first_seed=1)
def change_in_a_minority(patch: MonkeyPatch) -> None:
    patch.setattr(Peers, "has_majority_saved", lambda peers, version: True)
    patch.setattr(Peers, "have_groups_saved", lambda peers, groups, version: True)


@bug("undone|revived", feature="shared small", story="missed_changes", first_seed=2)
def skip_the_first_round(patch: MonkeyPatch) -> None:
    run = SharedState._round
    patch.setattr(SharedState, "_round", lambda *args, **_: iter(()) if args[-1] == UNCHANGED else run(*args))
    patch.setattr(Ballots, "is_overtaken", lambda ballots, claim, written: False)


@bug("revived", trial=NewVoters)
def change_voters_without_a_handover(patch: MonkeyPatch) -> None:
    patch.setattr(reconfiguration, "_has_quorum_with_equal_state", reconfiguration._has_quorum)


@bug("lost edit", feature="shared small")
def change_out_of_turn(patch: MonkeyPatch) -> None:
    patch.setattr(Ballots, "has_won", lambda ballots, claim: True)
    patch.setattr(Ballots, "is_overtaken", lambda ballots, claim, written: False)


@bug("undone|revived|shared state", feature="shared small", story="blackout")
def never_save(patch: MonkeyPatch) -> None:
    patch.setattr(Store, "save", lambda store: None)


@bug("undone|revived|shared state", feature="shared", fault="kill", appendonly=False, first_seed=40)
def trust_the_libraries_of_the_dataset(patch: MonkeyPatch) -> None:
    """A primary applies only the entries that arrive while it may write."""
    apply = SharedLibraries.apply

    def apply_or_forget(libraries, entries):
        if libraries.may_write:
            apply(libraries, entries)

    patch.setattr(SharedLibraries, "apply", apply_or_forget)
