"""Installs a wheel as a user would, and runs `check_wheel.py` there: first without extras, then with them.

    python -m tests.installed WHEEL lowest --python python3.11
    python -m tests.installed WHEEL newest --python python3.14

`lowest` takes exactly the wheel's lower bounds, which have wheels only for the oldest Python. It needs pip's
index, but no compiler.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import zipfile
from collections.abc import Iterable
from importlib.metadata import PathDistribution
from pathlib import Path
from tempfile import TemporaryDirectory

from packaging.requirements import Requirement

from tests import check_wheel

EXTRAS = ("chinese", "geoshape", "pytest")
"""Those for users that need no compiler."""


def requirements_of(wheel: Path) -> list[str]:
    with zipfile.ZipFile(wheel) as archive:
        (folder,) = (path for path in zipfile.Path(archive).iterdir() if path.name.endswith(".dist-info"))
        return PathDistribution(folder).requires or []


def lowest_versions(requirements: Iterable[str]) -> list[str]:
    """Constraints for pip. A constraint installs nothing, so it must not ask for an extra."""
    pins = []
    for requirement in map(Requirement, requirements):
        marker = requirement.marker
        if "extra" not in str(marker) or any(marker.evaluate({"extra": extra}) for extra in EXTRAS):
            bounds = [each.version for each in requirement.specifier if each.operator == ">="]
            condition = f"; {marker}" if marker and "extra" not in str(marker) else ""
            pins += [f"{requirement.name}=={bound}{condition}" for bound in bounds]
    return pins


def install_and_check(wheel: Path, base_python: str, pins: list[str], folder: Path) -> None:
    left_out = ("PYTHON", "PYTEST", "SHOAL")
    variables = {name: text for name, text in os.environ.items() if not name.startswith(left_out)}

    def run(*command: str | Path, cwd: Path | None = folder) -> str:
        done = subprocess.run(command, cwd=cwd, env=variables, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(f"{done.stdout}{done.stderr}Failed: {shlex.join(map(str, command))}")
        return done.stdout

    # pip stays outside. It may bring setuptools, which could hide a missing dependency.
    run(base_python, "-m", "venv", "--without-pip", folder / "venv", cwd=None)
    python, constraints = folder / "venv/bin/python", folder / "constraints.txt"
    constraints.write_text("\n".join(pins))
    pip = (sys.executable, "-m", "pip", "--python", python)
    install = (*pip, "install", "--no-compile", "--only-binary=:all:", "--constraint", constraints)
    check = (python, "-P", check_wheel.__file__, *(["--pure"] if wheel.stem.endswith("-none-any") else []))
    run(*install, wheel)
    print(run(*check), flush=True)
    run(*install, f"{wheel}[{','.join(EXTRAS)}]")
    print(run(*check, "--extras"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("wheel", type=Path)
    parser.add_argument("versions", choices=("lowest", "newest"))
    parser.add_argument("--python", default=sys.executable, help="the Python that gets the wheel")
    options = parser.parse_args()
    pins = lowest_versions(requirements_of(options.wheel)) if options.versions == "lowest" else []
    with TemporaryDirectory(prefix="shoal-") as folder:
        install_and_check(options.wheel.resolve(), options.python, pins, Path(folder))


if __name__ == "__main__":
    main()
