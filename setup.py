"""Locates the packages and builds the optional compiled modules. All other settings are in pyproject.toml.

    SHOAL_PURE=1              builds no compiled modules
    SHOAL_REQUIRE_COMPILED=1  fails if they cannot be built
    CYTHON_CACHE_DIR=...      shares the generated C between checkouts

`src/shoal` has a symbolic link to each top-level package. A ZIP archive may turn these links into text files.
In that case, the build maps each package to its directory explicitly.

Each source is an extension of its own, so that an edit rebuilds in seconds. A few large extensions would
shorten the first build by about a quarter, but each edit would then take most of a minute. The generated C is
cached by `fingerprint`, because a plain `cythonize` can keep a module whose header has changed.
"""

import os
import platform
import re
import runpy
import shlex
import shutil
import sys
import sysconfig
import tomllib
from concurrent.futures import ProcessPoolExecutor
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace

from setuptools import Extension, find_packages, setup
from setuptools.command.build_ext import build_ext
from setuptools.errors import CCompilerError, CompileError

DIRECTORIES = ("cli", "cluster", "node")
HAS_LINKS = all(Path("src", "shoal", directory).is_dir() for directory in DIRECTORIES)
NODE = "src/shoal/node" if HAS_LINKS else "node"
DIRECTIVES = {"language_level": 3, "cdivision": True, "binding": False, "auto_pickle": False}
# Fused multiply-add would round differently from the pure Python version.
C_FLAGS = ["-O2", "-fwrapv", "-fno-strict-aliasing", "-ffp-contract=off", "-Wno-unused-function"]
CIMPORT = re.compile(r"(?:from +\S+ +)?cimport +(?:\([^)]*\)|.*)")
WARNING = """
WARNING: Shoal's compiled modules could not be built: {reason}
Shoal will run in pure Python, which has the same features but is slower and needs more memory.
"""

build_record = SimpleNamespace(**runpy.run_path(f"{NODE}/build_record.py"))


def is_set(variable: str) -> bool:
    return os.environ.get(variable, "") not in ("", "0")


class BuildAllOrNone(build_ext):
    """Builds every compiled module or, after any error, leaves none."""

    def run(self) -> None:
        self.parallel = self.parallel or min(os.cpu_count() or 1, 8)
        target = Path(NODE) if self.inplace else Path(self.build_lib, "shoal", "node")
        target.mkdir(parents=True, exist_ok=True)
        (target / build_record.RECORD).unlink(missing_ok=True)
        # The build directory keeps current modules, which makes the next build incremental.
        remove_modules(target, keep=[] if self.inplace else self.get_outputs())
        record = build_record.checksums(NODE)
        try:
            super().run()
        except Exception as error:
            if is_set("SHOAL_REQUIRE_COMPILED"):
                raise
            reason = " ".join(str(error).split())
            print(WARNING.format(reason=reason), file=sys.stderr)
            record = build_record.FAILED + reason
            remove_modules(target, keep=[])
            self.extensions = []
        (target / build_record.RECORD).write_text(record, encoding="utf-8")

    def build_extensions(self) -> None:
        self.check_compiler()
        self.generate_c()
        super().build_extensions()

    def check_compiler(self) -> None:
        """Fail before Cython spends a minute on code that nothing can compile."""
        probe = Path(self.build_temp, "probe.c")
        probe.parent.mkdir(parents=True, exist_ok=True)
        probe.write_text("#include <Python.h>\n")
        try:
            self.compiler.compile([str(probe)], output_dir=self.build_temp)
        except (CCompilerError, OSError) as error:
            raise CompileError("a C compiler or Python's header files are missing") from error

    def generate_c(self) -> None:
        """Replace the source of each extension with C, which keeps its timestamp unless it changes."""
        cache = Path(os.environ.get("CYTHON_CACHE_DIR", "build/cython"))
        cache.mkdir(parents=True, exist_ok=True)
        cached = {ext.name: cache / f"{ext.name}.{fingerprint(ext.sources[0])}.c" for ext in self.extensions}
        if missing := {name: path for name, path in cached.items() if self.force or not path.exists()}:
            translate(missing, self.parallel)
        for extension in self.extensions:
            source, code = Path(self.build_temp, f"{extension.name}.c"), cached[extension.name].read_bytes()
            if not source.exists() or source.read_bytes() != code:
                source.write_bytes(code)
            extension.sources = [str(source)]


def fingerprint(source: str) -> str:
    """A hash of all that affects the generated C. Cython's own check misses `from package cimport module`."""
    from Cython import __version__

    headers = [Path(NODE, name) for name in build_record.sources(NODE) if name.endswith(".pxd")]
    digest = sha256(f"{__version__} {DIRECTIVES}".encode())
    inputs = [Path(source)]
    for path in inputs:  # grows until it has every header that a cimport names
        text = path.read_text(encoding="utf-8")
        digest.update(text.encode())
        names = {path.stem, *re.findall(r"\w+", " ".join(CIMPORT.findall(text.replace("\\\n", " "))))}
        inputs += [header for header in headers if header.stem in names and header not in inputs]
    return digest.hexdigest()[:16]


def translate(targets: dict[str, Path], processes: int) -> None:
    """Write the C for these modules. An error in one does not discard the work on the others."""
    from Cython.Build import cythonize

    root = "src" if HAS_LINKS else assemble_package()
    options = {"build_dir": "build/c", "include_path": [root], "compiler_directives": DIRECTIVES}
    jobs = {}
    sources = module_sources()
    with ProcessPoolExecutor(processes) as pool:
        for name in targets:
            extension = Extension(name, [f"{root}/shoal/node/{sources[name]}"])
            jobs[name] = pool.submit(cythonize, extension, **options, force=True, quiet=True)
    for name, job in jobs.items():
        if not job.exception():
            (result,) = job.result()
            os.replace(shutil.move(result.sources[0], f"{targets[name]}.{os.getpid()}"), targets[name])
    if errors := [str(job.exception()) for job in jobs.values() if job.exception()]:
        raise CompileError(f"Cython reported errors: {', '.join(errors)}")


def remove_modules(directory: Path, keep: list[str]) -> None:
    for path in set(directory.rglob(f"*{build_record.SUFFIX}")) - set(map(Path, keep)):
        path.unlink()


def assemble_package() -> str:
    """Copy the sources to where their module names say they are, which Cython needs for `cimport`."""
    root = "build/src"
    shutil.rmtree(root, ignore_errors=True)
    shutil.copytree(NODE, f"{root}/shoal/node")
    Path(root, "shoal", "__init__.py").touch()
    return root


def extensions() -> list[Extension]:
    if is_set("SHOAL_PURE"):
        return []
    # Python's own flags include debug information, which makes the build slower and much larger.
    flags = [*C_FLAGS, "-g0", *shlex.split(os.environ.get("CFLAGS", ""))]  # the user's flags win
    sources = module_sources()
    return [Extension(name, [f"{NODE}/{path}"], extra_compile_args=flags) for name, path in sources.items()]


def module_sources() -> dict[str, str]:
    return {build_record.module_name(stem): path for stem, path in build_record.module_sources(NODE).items()}


def dependencies() -> list[str]:
    settings = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))
    listed = settings["tool"]["shoal"]["dependencies"]
    is_musl = sys.platform == "linux" and platform.libc_ver()[0] != "glibc"
    if is_musl or sysconfig.get_config_var("Py_GIL_DISABLED"):
        return [requirement for requirement in listed if not requirement.startswith("google-re2")]
    return listed


def layout() -> dict[str, object]:
    if HAS_LINKS:
        return {"package_dir": {"": "src"}, "packages": find_packages("src")}
    inner = find_packages(include=[pattern for name in DIRECTORIES for pattern in (name, f"{name}.*")])
    return {
        "package_dir": {"shoal": "src/shoal", **{f"shoal.{name}": name for name in DIRECTORIES}},
        "packages": [*find_packages("src"), *(f"shoal.{package}" for package in inner)],
    }


if __name__ == "__main__":
    setup(
        **layout(),
        install_requires=dependencies(),
        ext_modules=extensions(),
        cmdclass={"build_ext": BuildAllOrNone},
    )
