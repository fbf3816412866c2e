"""Locates the packages for setuptools. All other settings are in pyproject.toml.

`src/shoal` has a symbolic link to each top-level package. A ZIP archive may turn these links into text files.
In that case, the build maps each package to its directory explicitly.
"""

from pathlib import Path

from Cython.Build import cythonize
from setuptools import Extension, find_packages, setup

DIRECTORIES = ("cli", "cluster", "node")
DIRECTIVES = {
    "language_level": 3,
    "cdivision": True,
    "binding": False,
    "auto_pickle": False,
}


def extensions() -> list[Extension]:
    modules = [
        Extension(
            ".".join(("shoal", *path.with_suffix("").parts)),
            [f"src/shoal/{path}"],
            extra_compile_args=["-O2", "-g0"],
        )
        for path in sorted(Path("node").rglob("*.pyx"))
    ]
    return cythonize(
        modules, build_dir="build/c", include_path=["src"], compiler_directives=DIRECTIVES, quiet=True
    )


if all(Path("src", "shoal", directory).is_dir() for directory in DIRECTORIES):
    setup(package_dir={"": "src"}, packages=find_packages("src"), ext_modules=extensions())
else:
    inner = find_packages(
        include=[pattern for directory in DIRECTORIES for pattern in (directory, f"{directory}.*")]
    )
    setup(
        package_dir={"shoal": "src/shoal", **{f"shoal.{directory}": directory for directory in DIRECTORIES}},
        packages=["shoal", *(f"shoal.{package}" for package in inner)],
    )
