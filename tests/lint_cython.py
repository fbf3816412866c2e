"""`python -m tests.lint_cython`: cython-lint and pycodestyle for all Cython files.

By itself, cython-lint checks only the layout of a `.pxi` file, and starts pycodestyle once for each file.
"""

from __future__ import annotations

import gc
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pycodestyle
from cython_lint import cython_lint

NODE = Path(__file__).resolve().parent.parent / "node"
LINE_LENGTH = 110


def is_clean(folder: Path) -> bool:
    modules, included = [*folder.rglob("*.pyx"), *folder.rglob("*.pxd")], [*folder.rglob("*.pxi")]
    style = pycodestyle.StyleGuide(ignore=list(cython_lint.PYCODESTYLE_CODES), max_line_length=LINE_LENGTH)
    report = style.check_files([str(path) for path in modules + included])
    with TemporaryDirectory() as copies:
        for number, path in enumerate(included):
            modules.append(shutil.copy(path, Path(copies, f"{number}-{path.name}.pyx")))
        status = cython_lint.main(["--no-pycodestyle", *map(str, modules)])
    return not (status or report.total_errors)


if __name__ == "__main__":
    gc.set_threshold(200_000)  # the parser makes many objects, and little garbage
    sys.exit(not is_clean(NODE))
