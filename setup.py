"""Locates the packages for setuptools. All other settings are in pyproject.toml.

`src/shoal` has a symbolic link to each top-level package. A ZIP archive may turn these links into text files.
In that case, the build maps each package to its directory explicitly.
"""

from pathlib import Path

from setuptools import find_packages, setup

DIRECTORIES = ("cli", "cluster", "node")

if all(Path("src", "shoal", directory).is_dir() for directory in DIRECTORIES):
    setup(package_dir={"": "src"}, packages=find_packages("src"))
else:
    inner = find_packages(
        include=[pattern for directory in DIRECTORIES for pattern in (directory, f"{directory}.*")]
    )
    setup(
        package_dir={"shoal": "src/shoal", **{f"shoal.{directory}": directory for directory in DIRECTORIES}},
        packages=["shoal", *(f"shoal.{package}" for package in inner)],
    )
