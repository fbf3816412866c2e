"""A node holds only the packages that it knows at its start. See node/runtime/process/installation.py."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec

from shoal.node.modules.search import extras, stemmers
from shoal.node.runtime.process.installation import IMPORTED_LATE
from tests.architecture.source_index import IMPORT, cython_files, files

NODE = ("cluster", "node")


def test_every_package_that_a_node_imports_is_imported_at_its_start_or_listed() -> None:
    sources = [path.read_text() for path in (*files("*.py", NODE), *cython_files(NODE))]
    imported = {"".join(names) for source in sources for names in IMPORT.findall(source)}
    packages = {name for name in imported - sys.stdlib_module_names if find_spec(name)}
    packages |= {library for library, _ in extras._NEEDS.values()}
    packages |= {stemmers.COMPILED, stemmers.PURE, "doublemetaphone"}
    program = "import sys, shoal.node.runtime.startup; print(*sys.modules)"
    late = packages - set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    assert "numpy" in late and late - set(IMPORTED_LATE) == set()
