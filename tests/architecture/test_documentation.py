"""Everything that the documentation names exists. `documentation.py` has the rules."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
from packaging.version import Version

from shoal import __version__
from shoal.node.server.config.portability import own_names
from tests.architecture.documentation import unknown_names, untested_promises
from tests.architecture.source_index import PRODUCT, ROOT, cython_files, files, missing_files

pytestmark = pytest.mark.slow

PAGES = [*sorted(ROOT.glob("*.md")), *files("*.md")]
THIS_FILE = "tests/architecture/test_documentation.py"
A_TEST = f"{THIS_FILE}::test_every_promise_names_a_test"


def relative(path: Path) -> str:
    return str(path.relative_to(ROOT))


@pytest.mark.parametrize("page", PAGES, ids=relative)
def test_every_name_in_a_page_exists(page: Path) -> None:
    assert unknown_names(page.read_text(), page) == []


@pytest.mark.parametrize(
    ("template", "right", "wrong"),
    [
        ("`{}`", "cluster/failover/election.py", "cluster/elections.py"),
        ("`{}`", "node/server/", "node/servers/"),
        ("`{}`", "tests/cli/test_*.py", "tests/cli/check_*.py"),
        ("```sh\ncat {}\n```", "deploy/shoal.conf", "deploy/redis.conf"),
        ("[page]({})", "docs/guides/tour.md", "tour.md"),
        ("[page]({})", "docs/reference/json.md#paths", "docs/reference/json.md#path"),
        ("[page]: {}", "#limits", "#limit"),
        ("[`{}`](node/dataset/database.py)", "Database", "Keyspace"),
        ("[`{}`](node/commands/native/call.pxd)", "NativeCall.argv", "NativeCall.args"),
        ("`{}`", "node/resp/native/writer.pyx", "node/resp/native/writers.pyx"),
        ("`{} 5000`", "cluster-node-timeout", "cluster-timeout"),
        ("`{} yes`", "appendonly", "apendonly"),
        ("`{}`", "allkeys-lru", "allkeys-mru"),
        ("Send {}.", "BGSAVE", "BGSTORE"),
        ("Send {}.", "CLUSTER MEET", "CLUSTER REWRITE"),
        ("Send {}.", "DEBUG RELOAD", "DEBUG MEET"),
        ("`CLUSTER FAILOVER {}`", "TAKEOVER", "OVERTAKE"),
        ("```console\n$ redis-cli {} key\n```", "GET", "FETCH"),
        ("`{}`", "shoal fix", "shoal mend"),
        ("`shoal fix {}`", "--dry-run", "--detach"),
        ("```console\n$ true && shoal up -- {} 1\n```", "--maxmemory", "--max-memory"),
        ("`PYTHONPATH=. shoal-server {} 1`", "--port", "--ports"),
        ("`{}`", "--json", "--yaml"),
        ("`python -m {}`", "tests.bench.up", "tests.bench.down"),
        ("`python -m tests.sim {} 1`", "--seed", "--sed"),
        ("`{}`", "Keyspace", "KeySpaces"),
        ("`{}`", "Database.read_string", "Keyspace.read_string"),
        ("`{}`", "Session.propagate", "Session.propagate_later"),
        ("`{}`", "shoal.node.resp", "shoal.nodes.resp"),
        ("`{}:up`", "master_link_status", "master_link_state"),
        ("`${}`", "SHOAL_PEERS", "SHOAL_PEER"),
    ],
)
def test_a_planted_mistake_is_found(template: str, right: str, wrong: str) -> None:
    page = ROOT / "README.md"
    assert unknown_names(template.format(right), page) == []
    assert unknown_names(template.format(wrong), page) == [wrong]


def test_a_wrong_default_is_found() -> None:
    table = "| Directive | Default |\n|---|---|\n| `repl-backlog-size` | `1mb` |\n| `port` | `6380` |"
    assert unknown_names(table, ROOT / "README.md") == ["port 6380"]


def test_the_reference_marks_every_directive_that_redis_refuses() -> None:
    text = (ROOT / "docs/reference/directives.md").read_text()
    assert own_names() - set(re.findall(r"`([\w.-]+)[^`]*` ★", text)) == set()


def test_every_page_is_linked_from_an_index() -> None:
    indexes = [ROOT / "README.md", ROOT / "docs/README.md", ROOT / "ARCHITECTURE.md"]
    linked = {
        (index.parent / target).resolve()
        for index in indexes
        for target in re.findall(r"\]\(([^)#]+)\)", index.read_text())
    }
    assert [relative(page) for page in PAGES if page not in linked] == ["README.md"]


def test_every_promise_names_a_test() -> None:
    assert untested_promises((ROOT / "tests/promises.md").read_text()) == []


@pytest.mark.parametrize(
    "cell",
    [
        "",
        "by design",
        "`tests/cli/`",
        f"`{THIS_FILE}`",
        f"`{THIS_FILE}::test_gone`",
        f"`{THIS_FILE}::relative`",
        "`tests/test_gone.py::test_every_promise_names_a_test`",
        f"`{A_TEST}`, `python -m tests.gone`",
    ],
)
def test_a_promise_without_a_test_is_found(cell: str) -> None:
    table = f"| Promise | Test |\n|---|---|\n| Tested. | `{A_TEST}` |\n| Untested. | {cell} |"
    assert untested_promises(table) == ["Untested."]


def test_every_file_named_in_the_source_exists() -> None:
    sources = [*files("*.py", PRODUCT), *files("*.lua", PRODUCT), *cython_files()]
    assert [(relative(path), name) for path in sources for name in missing_files(path.read_text())] == []


def test_a_wrong_file_name_in_a_comment_is_found() -> None:
    comment = "# See election.py, `cluster/bus/wire.py`, node/wire.py and gone.lua."
    assert list(missing_files(comment)) == ["node/wire.py", "gone.lua"]


def test_every_package_has_a_docstring() -> None:
    inits = sorted({path.with_name("__init__.py") for path in files("*.py", PRODUCT)})
    assert [relative(path) for path in inits if not ast.get_docstring(ast.parse(path.read_text()))] == []


def test_the_changelog_starts_with_the_version_that_shoal_reports() -> None:
    first, *others = re.findall(r"^## ([^:\n]+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert first == __version__ and Version(first) > max(map(Version, others))


def test_no_page_says_this_version_instead_of_a_number() -> None:
    vague = re.compile(r"\bthis\s+(version|release)\b|\b(earlier|older)\s+Shoal\b", re.IGNORECASE)
    assert [relative(page) for page in PAGES if vague.search(page.read_text())] == []
