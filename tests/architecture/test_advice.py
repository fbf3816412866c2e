"""Each rule that advises a command has a test that runs it."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
SOURCES = (
    *(ROOT / "cli/diagnosis").glob("*.py"),
    ROOT / "cli/commands/check.py",
    ROOT / "cli/settings/differences.py",
    ROOT / "cli/topology/liveness.py",
    ROOT / "cli/topology/remedies.py",
)
BUILDERS = {"shell_command", "node_command", "forced_repair", "replica_remedy", "LastResort"}
COMMAND = re.compile(r"shoal [a-z-]+|\b[A-Z]{4,}\b")
NOT_REPAIRS = {
    *("shoal why", "shoal events", "shoal up", "INFO", "WAIT"),
    *("MOVED", "CROSSSLOT", "CLUSTERDOWN", "MISCONF", "READONLY", "TRYAGAIN"),
}

TESTED_BY = {
    "sim/conditions/test_advice.py": {
        "test_an_open_slot_is_closed": ["slots._fix_command", "slots.open_slots", "check.run_check"],
        "test_an_unowned_slot_returns_to_its_keys": ["slots.uncovered_slots"],
        "test_a_stale_view_is_corrected": ["slots.stale_views"],
        "test_stray_keys_reach_their_owner": ["slots.stray_keys", "check._stray_lines"],
        "test_a_handoff_to_a_lost_shard_ends_with_the_keys_on_the_source": ["slots.stalled_migrations"],
        "test_a_node_is_given_up_only_after_the_cluster_has_timed_it_out": [
            "briefs.slot_lines",
            "briefs._needs_forced_repair",
            "check._print_down_nodes",
            "reachability._go_on_without",
            "reachability._node_down",
            "reachability.forced_repair",
        ],
        "test_voting_replicas_restore_the_failover_of_two_shards": ["resilience.too_few_voters"],
        "test_a_spare_replica_restores_the_third_shard": ["resilience._new_shard_command"],
        "test_a_node_that_has_restarted_empty_is_added_again_and_then_its_old_id_is_removed": [
            "reachability._with_replacement"
        ],
        "test_added_replicas_give_a_durable_shard_its_quorum_and_then_a_spare": [
            "durability._no_write_quorum",
            "durability.shards_without_a_spare",
            "remedies.replica_remedy",
        ],
        "test_a_durable_shard_serves_reads_throughout_and_writes_once_the_dead_are_removed": [
            "durability._replacement_advice",
            "durability._removal",
        ],
        "test_an_added_replica_ends_the_last_copy": ["resilience.unreplicated_primaries"],
        "test_a_failover_spreads_the_voters_over_the_zones": ["resilience.crowded_zones"],
        "test_a_takeover_saves_the_keys_of_a_primary_that_has_lost_its_disk_and_the_quorum": [
            "liveness.takeover_advice"
        ],
        "test_a_paused_layout_resumes": ["layout.unmet_layout"],
        "test_nodes_without_files_are_made_equal_and_not_told_to_save": [
            "differences._CONFIG_REMEDY",
            "differences._REMEDIES",
        ],
        "test_one_command_makes_nodes_with_shared_state_equal": ["differences._SHARED_REMEDIES"],
    },
    "sim/conditions/test_outages.py": {
        "test_the_command_unblocks_a_durable_shard_without_a_layout": ["durability._waiting_for_term"],
        "test_the_command_restores_the_quorum_of_voting_replicas": ["failover.lost_majority"],
    },
    "sim/conditions/test_remedies.py": {
        "primary_that_dies_before_the_first_sync": ["failover._no_copy"],
        "no_room_for_a_snapshot": ["hosts.disk_errors"],
        "too_many_clients": ["liveness._RAISE_MAXCLIENTS"],
        "endless_script": ["liveness._REFUSALS"],
        "empty_primary_whose_replica_may_not_fail_over": ["node_conditions._advise_on_empty_primary"],
        "candidate_that_has_won_unheard": ["failover.open_elections"],
        "client_pause": ["node_conditions.condition_finding", "remedies.node_command"],
        "replica_that_was_cut_off_for_long": ["failover._why_not_promoted"],
    },
    "sim/single_shard/test_tool_on_lost_nodes.py": {
        "test_the_advice_for_several_shards_works": ["briefs._displaced_advice"]
    },
    "observing/test_why.py": {
        "test_a_client_without_cluster_support": ["clients.refused_earlier"],
        "test_the_advice_for_a_dead_local_node_names_its_commands": [
            "reachability.restart_advice",
            "root_cause._prefer_restart",
        ],
    },
    "cli/local/test_lost_folders.py": {
        "test_a_shard_without_a_copy_waits_for_its_files_or_for_consent": ["root_cause.with_lost_files"],
        "test_why_advises_to_resume_a_paused_node": ["root_cause.prefer_resume"],
    },
    "cli/slots/test_hidden_keys.py": {
        "test_the_command_that_check_advises_names_stray_keys_and_changes_nothing": [
            "check._hidden_key_problems"
        ]
    },
    "cli/test_settings.py": {"test_the_advised_command_saves_a_user": ["differences.Comparison"]},
    "processes/replication/test_kept_copies.py": {
        "test_shoal_restore_brings_back_what_an_empty_primary_has_wiped": [
            "losses._EVENTS",
            "losses.lost_keys",
        ]
    },
}
"""By file and test or scenario, the definitions whose advice it carries out."""


def names_command(definition: ast.AST) -> bool:
    docstrings = {each.value for each in ast.walk(definition) if isinstance(each, ast.Expr)}
    for each in ast.walk(definition):
        if isinstance(each, ast.Call) and ast.unparse(each.func) in BUILDERS:
            return True
        is_remedy = isinstance(each, ast.keyword) and each.arg in ("safe_command", "last_resort")
        if is_remedy and not ast.unparse(each).endswith(("=None", "=''")):
            return True
        is_text = isinstance(each, ast.Constant) and isinstance(each.value, str) and each not in docstrings
        if is_text and not NOT_REPAIRS.issuperset(COMMAND.findall(ast.unparse(each))):
            return True
    return False


def advising_definitions() -> Iterator[str]:
    for path in SOURCES:
        for definition in filter(names_command, ast.parse(path.read_text()).body):
            match definition:
                case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                    yield f"{path.stem}.{name}"
                case ast.Assign([target]) | ast.AnnAssign(target):
                    yield f"{path.stem}.{ast.unparse(target)}"


def test_all_advice_that_names_a_command_has_a_test() -> None:
    tested = {name for tests in TESTED_BY.values() for names in tests.values() for name in names}
    assert set(advising_definitions()) == tested


def test_those_tests_exist() -> None:
    for file, tests in TESTED_BY.items():
        source = (ROOT / "tests" / file).read_text()
        assert [name for name in tests if f"def {name}(" not in source] == []
