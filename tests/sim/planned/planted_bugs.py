"""Each function makes a planned operation unsafe. The preset must notice, or it proves nothing."""

from __future__ import annotations

from collections.abc import Callable

from pytest import MonkeyPatch

from shoal.cli.repair.slot_repair import Repairer
from shoal.cluster.failover import election, manual_failover
from shoal.cluster.health import records
from shoal.cluster.state.positions import Order
from shoal.node.runtime import drain
from shoal.node.server.obligations import Obligations
from tests.sim.harness.bugs import Plant, bug
from tests.sim.planned.stalls import StalledTrial
from tests.sim.planned.trial import Trial


def planned_bug(violation: str, *only: str, first_seed: int = 0) -> Callable[[Plant], Plant]:
    """The trials aim only at the operation or the pending work that provokes the bug."""
    return bug(violation, trial=lambda seed: Trial(seed, only), first_seed=first_seed)


@planned_bug("^(lost write|undone)", "restart_cluster")
def exit_without_a_snapshot(patch: MonkeyPatch) -> None:
    patch.setattr(drain, "should_save", lambda server, request: False)


@planned_bug("^(lost write|undone)", "stop_primary", "stopped_replica", first_seed=3)
def elect_a_replica_behind_a_stopped_primary(patch: MonkeyPatch) -> None:
    patch.setattr(records, "compare", lambda context, record: Order.COVERS)


@planned_bug("^undone", "restart_primary", "keys_in_flight", first_seed=4)
def stop_with_keys_in_flight(patch: MonkeyPatch) -> None:
    patch.setattr(Obligations, "owes_deletions", False)


@planned_bug("^no service", "stop_primary")
def always_wait_for_a_stopped_primary(patch: MonkeyPatch) -> None:
    patch.setattr(election, "_needs_failover", lambda context, primary, is_manual: is_manual)


@planned_bug("^not converged.* is open on", "restart_primary", "open_slot", first_seed=3)
def leave_slots_open(patch: MonkeyPatch) -> None:
    async def repair_nothing(repairer: Repairer, repairs: object) -> None:
        pass

    patch.setattr(Repairer, "execute", repair_nothing)


LOSS = "^(lost write|undone)|discards writes"


@bug(LOSS, trial=lambda seed: StalledTrial(seed, ("start", "election")), first_seed=1)
def serve_while_a_slow_candidate_may_win(patch: MonkeyPatch) -> None:
    patch.setattr(records, "has_later_election", lambda view, primary: False)


@bug(LOSS, trial=StalledTrial, first_seed=38)
def resume_writes_at_the_deadline(patch: MonkeyPatch) -> None:
    patch.setattr(manual_failover, "_owes_reply", lambda context, node: False)
