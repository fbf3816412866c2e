"""What a fresh node imports, and how it reports its implementation."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from shoal.node import implementation
from tests.processes.launcher import run
from tests.processes.nodes import ask, running_node

pytestmark = [pytest.mark.processes, pytest.mark.smoke]

SLOW_IMPORTS = {
    *("argparse", "asyncio", "cryptography", "Cython", "email", "h11", "http", "importlib.metadata"),
    *("importlib.resources", "multiprocessing", "psutil", "rich", "shoal.cli", "zipfile"),
}
LIST_MODULES = """
import atexit, pathlib, sys
before = set(sys.modules)
atexit.register(lambda: pathlib.Path("modules").write_text(" ".join(sys.modules.keys() - before)))
"""
NOT_BUILT = "from shoal.node import build_record; build_record.RECORD = 'missing'"


def server_after(preamble: str) -> tuple[str, ...]:
    return (sys.executable, "-c", f"{preamble}\nfrom shoal.node.runtime.main import main\nmain()")


@pytest.mark.skipif(sys.platform != "linux", reason="other systems need psutil")
def test_a_node_that_serves_a_get_avoids_slow_imports(tmp_path: Path) -> None:
    with running_node(tmp_path, command=server_after(LIST_MODULES)) as node:
        assert ask(node.port, "GET", "key") is None
        assert f"shoal_implementation:{implementation.NAME}\r\n" in ask(node.port, "INFO", "server")
        node.process.terminate()
        node.process.wait()
    imported = set((node.directory / "modules").read_text().split())
    assert "trio" in imported
    assert imported & {*SLOW_IMPORTS, "msgspec", "numpy", "re2", "usearch"} == set()
    of_modules = {name.split(".")[4] for name in imported if re.match(r"shoal\.node\.modules\.\w+\.", name)}
    assert of_modules == {"declarations"}


@pytest.mark.parametrize("pure", ["0", "1"])
def test_the_log_explains_pure_python_unless_the_user_chose_it(tmp_path: Path, pure: str) -> None:
    command = ("env", f"SHOAL_PURE={pure}", f"SHOAL_REQUIRE_COMPILED={pure}", *server_after(NOT_BUILT))
    with running_node(tmp_path, "--logfile", "startup.log", command=command) as node:
        assert "shoal_implementation:python\r\n" in ask(node.port, "INFO", "server")
    log = (node.directory / "startup.log").read_text()
    assert "Implementation: python" in log
    assert ("because the compiled modules were not built" in log) == (pure == "0")


def test_a_node_refuses_to_fall_back_on_request(tmp_path: Path) -> None:
    command = ("env", "SHOAL_PURE=0", "SHOAL_REQUIRE_COMPILED=1", *server_after(NOT_BUILT), "--port", "0")
    done = run(command, tmp_path)
    assert done.returncode == 1
    assert "SHOAL_REQUIRE_COMPILED is set, but the compiled modules were not built" in done.stderr
