"""`python -m tests` and `python -m tests rest` divide the long run between them."""

from __future__ import annotations

import subprocess

import pytest

from tests import __main__ as runner
from tests.optional import needs_program


def test_the_long_run_is_the_usual_one_and_the_rest():
    usual, rest, long = (runner.chosen_stages(arguments, "1") for arguments in ([], ["rest"], ["long"]))
    assert long == usual | rest and not usual.keys() & rest.keys()
    for test in runner.ONLY_IN_THE_LONG_RUN:
        assert f"--deselect={test}" in usual["pytest"].arguments
        assert sum(test in stage.arguments for stage in rest.values()) == 1


def test_the_long_run_has_200_different_seeds():
    seeds = []
    for stage in runner.chosen_stages(["long"], "1").values():
        match stage.arguments:
            case ("-m", "tests.sim", _, first, "--seeds", count):
                seeds += range(int(first), int(first) + int(count))
    assert len(seeds) == len(set(seeds)) == 200 and sum(seed >= 150 for seed in seeds) == 50


@needs_program("git")
def test_the_new_seeds_follow_from_the_commit(tmp_path):
    def commit():
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, "commit", "-qm.", "--allow-empty"], cwd=tmp_path, check=True)
        return runner.first_new_seed(tmp_path)

    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    assert commit() == runner.first_new_seed(tmp_path) != commit()


def test_without_git_they_follow_from_the_sources(tmp_path, monkeypatch):
    (tmp_path / "node").mkdir()
    (tmp_path / "node/a.py").write_text("1")
    first = runner.first_new_seed(tmp_path)
    monkeypatch.setenv("PATH", "")
    assert runner.first_new_seed(tmp_path) == first
    (tmp_path / "node/a.py").write_text("2")
    assert runner.first_new_seed(tmp_path) != first


def test_an_unknown_stage_is_an_error():
    with pytest.raises(SystemExit, match="new-seeds"):
        runner.chosen_stages(["only", "simulater"], "1")


@pytest.mark.parametrize(("in_ci", "is_pure"), [("", True), ("true", False)])
def test_without_a_compiler_only_ci_insists_on_the_compiled_modules(monkeypatch, in_ci, is_pure):
    for name, value in {"WANTS_PURE": False, "MAY_FALL_BACK": True, "FALLBACK_REASON": "not built"}.items():
        monkeypatch.setattr(runner.implementation, name, value)
    monkeypatch.setenv("CC", "no-such-compiler")
    monkeypatch.setenv("CI", in_ci)
    assert runner.runs_pure() == is_pure
    assert ("pure" in runner.chosen_stages([], "1")) != is_pure
