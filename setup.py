"""Locates the packages and builds the optional compiled modules. All other settings are in pyproject.toml.

    SHOAL_PURE=1              builds no compiled modules
    SHOAL_REQUIRE_COMPILED=1  fails if they cannot be built
    CYTHON_CACHE_DIR=...      shares the cache between checkouts

`src/shoal` has a symbolic link to each top-level package. A ZIP archive may turn these links into text files.
In that case, the build maps each package to its directory explicitly.

The generated C and the finished modules are cached by their inputs. So an edit rebuilds only what it affects,
although pip builds an editable install in a new folder each time.
docs/internals/compiled.md says what keeps the first build short.
"""

import gc
import multiprocessing
import os
import platform
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import suppress
from functools import cache, partial
from hashlib import sha256
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

from setuptools import Extension, find_packages, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.errors import CCompilerError, CompileError

DIRECTORIES = ("cli", "cluster", "node")
HAS_LINKS = all(Path("src", "shoal", directory).is_dir() for directory in DIRECTORIES)
NODE = "src/shoal/node" if HAS_LINKS else "node"
CACHE = Path(os.environ.get("CYTHON_CACHE_DIR", "build/cython"))
DIRECTIVES = {
    "language_level": 3,
    "cdivision": True,
    "binding": False,
    "auto_pickle": False,
    "emit_code_comments": False,
}
UNUSED_UTILITIES = ["MemoryView"]  # typed memoryviews take longer to build than most modules
C_FLAGS = [
    *("-O2", "-fwrapv", "-fno-strict-aliasing"),
    "-ffp-contract=off",  # fused multiply-add would round differently from the pure Python version
    *("-g0", "-Wno-all", "-pipe"),  # Python's own flags ask for debug information and costly warnings
    # These shortcuts add much code to every module, and gain little.
    *("-DCYTHON_UNPACK_METHODS=0", "-DCYTHON_VECTORCALL_TPNEW=0"),
    *("-DCYTHON_FAST_THREAD_STATE=0", "-DCYTHON_COMPRESS_STRINGS=0"),
]
# They take two fifths of GCC's time, and find little in Cython's code. `-O1` would lose much more speed.
COSTLY_PASSES = """
    code-hoisting cprop-registers dce dse expensive-optimizations forward-propagate gcse if-conversion2
    ipa-icf ipa-modref ree rerun-cse-after-loop schedule-insns2 thread-jumps tree-pre tree-pta
    tree-slp-vectorize tree-vrp
"""
GCC_FLAGS = [
    '-DCYTHON_SMALL_CODE=__attribute__((optimize("O0")))',  # marks the code that runs only on import
    "-fno-plt",
]
GCC_EFFORTS = {"hot": [], "usual": [f"-fno-{name}" for name in COSTLY_PASSES.split()], "cold": ["-Og"]}
# Every command passes through these, or they have tight loops.
HOT_MODULES = """
    btree call client_input commands dispatch hash_index hll_loops indexed_table key_table lzf_codec
    text_loops timer_heap timing transactions
"""
# These run rarely, or spend their time in calls to Python.
COLD_MODULES = """
    acceptor array_elements arrays block_timeouts
    keyspace_state library lua meter node_loops stream_node_loops stream_producer_loops
    stream_radix_tree table_values
"""
MODULES_PER_WORKER = 30  # Cython leaves about 12 MB of garbage for each
PRELUDE = "#define PY_SSIZE_T_CLEAN\n#include <Python.h>\n"
CIMPORT = re.compile(r"(?:from +\S+ +)?cimport +(?:\([^)]*\)|.*)")
INCLUDE = re.compile(r'^include "(.+)"', re.MULTILINE)
ERASE_LINE = "\r\x1b[K"  # removes pip's spinner
WARNING = """
WARNING: Shoal's compiled modules could not be built: {reason}
Shoal will run in pure Python, which has the same features but is slower and needs more memory.
"""

build_record = SimpleNamespace(**runpy.run_path(f"{NODE}/build_record.py"))
UTILITIES = build_record.module_name(build_record.UTILITIES)
HEADERS = [Path(NODE, name) for name in build_record.sources(NODE) if name.endswith(".pxd")]


def is_set(variable: str) -> bool:
    return os.environ.get(variable, "") not in ("", "0")


class Progress:
    """Reports how many modules have finished one step of the build. Threads may share it."""

    def __init__(self, step: str, total: int) -> None:
        self.step = step
        self.total = total
        self.finished = count(1)

    def advance(self) -> None:
        finished = next(self.finished)
        if finished % 10 == 0 or finished in (1, self.total):
            report(f"  Shoal: {self.step}: {finished} of {self.total} modules")


def report(line: str) -> None:
    """Print a line, also on the user's terminal, because pip hides a build's output.

    Without a terminal, the hidden output still makes pip log "still running" once a minute.
    """
    print(line, flush=True)
    if sys.stdout.isatty() or os.name != "posix" or os.environ.get("TERM", "dumb") == "dumb":
        return
    with suppress(OSError), open("/dev/tty", "w") as terminal:
        is_in_foreground = os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
        if is_in_foreground:
            print(ERASE_LINE + line, file=terminal)


class CopyCurrentSources(build_py):
    """setuptools keeps its copies of deleted sources. In a wheel, they would not match the build's record."""

    def run(self) -> None:
        if Path(self.build_lib).resolve() != Path("src").resolve():
            shutil.rmtree(Path(self.build_lib, "shoal"), ignore_errors=True)
        super().run()


class BuildAllOrNone(build_ext):
    """Builds every compiled module or, after any error, leaves none."""

    def run(self) -> None:
        self.parallel = self.parallel or min(os.cpu_count() or 1, 8)
        target = Path(NODE) if self.inplace else Path(self.build_lib, "shoal", "node")
        target.mkdir(parents=True, exist_ok=True)
        (target / build_record.RECORD).unlink(missing_ok=True)
        remove_modules(target)
        record = build_record.checksums(NODE)
        try:
            super().run()
        except Exception as error:
            if is_set("SHOAL_REQUIRE_COMPILED"):
                raise
            reason = " ".join(str(error).split())
            print(WARNING.format(reason=reason), file=sys.stderr)
            record = build_record.FAILED + reason
            remove_modules(target)
            self.extensions = []
        (target / build_record.RECORD).write_text(record, encoding="utf-8")

    def build_extensions(self) -> None:
        self.check_compiler()
        self.toolchain = self.describe_toolchain()
        CACHE.mkdir(parents=True, exist_ok=True)
        self.c_files = {ext.name: CACHE / f"{ext.name}.{fingerprint(ext)}.c" for ext in self.extensions}
        if missing := {name: path for name, path in self.c_files.items() if self.force or not path.exists()}:
            translate(missing, self.parallel)
        uncached = [name for name in self.c_files if self.force or not self.cached_module(name).exists()]
        self.progress = Progress("step 2 of 2, compiling", len(uncached))
        if uncached:
            self.preludes = {effort: Path(self.build_temp, f"{effort}.h") for effort in GCC_EFFORTS}
            # Other compilers refuse GCC's flags.
            self.is_gcc = all(map(self.precompile_prelude, GCC_EFFORTS))
        super().build_extensions()

    def check_compiler(self) -> None:
        """Fail before Cython spends its time on code that nothing can compile."""
        probe = Path(self.build_temp, "probe.c")
        probe.parent.mkdir(parents=True, exist_ok=True)
        probe.write_text(PRELUDE)
        try:
            self.compiler.compile([str(probe)], output_dir=self.build_temp)
        except (CCompilerError, OSError) as error:
            raise CompileError("a C compiler or Python's header files are missing") from error

    def describe_toolchain(self) -> tuple[object, ...]:
        version = subprocess.run([*self.compiler.compiler_so, "--version"], capture_output=True, check=False)
        tools = self.compiler.compiler_so, self.compiler.linker_so, self.debug, self.define, self.undef
        system = sys.version, build_record.SUFFIX, sysconfig.get_platform(), platform.libc_ver()
        return version.stdout, tools, system

    def cached_module(self, name: str) -> Path:
        """The key always has GCC's flags, because the toolchain decides whether they are used."""
        key = digest(c_flags(effort_for(name), is_gcc=True), self.toolchain)
        return self.c_files[name].with_suffix(f".{key}.module")

    def precompile_prelude(self, effort: str) -> bool:
        """Parse Python.h once for many modules. GCC may crash if they then use other flags."""
        header = self.preludes[effort]
        header.write_text(PRELUDE)
        flags = [*c_flags(effort, is_gcc=True), *(f"-I{folder}" for folder in self.compiler.include_dirs)]
        command = [*self.compiler.compiler_so, *flags, "-c", header, "-o", f"{header}.gch"]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def build_extension(self, extension: Extension) -> None:
        cached, module = self.cached_module(extension.name), Path(self.get_ext_fullpath(extension.name))
        module.parent.mkdir(parents=True, exist_ok=True)
        module.unlink(missing_ok=True)
        if cached.exists() and not self.force:
            shutil.copy(cached, module)
            return
        code, effort = self.c_files[extension.name], effort_for(extension.name)
        flags = c_flags(effort, is_gcc=self.is_gcc)
        extension.sources = [shutil.copy(code, f"{self.build_temp}/{extension.name}.c")]
        extension.extra_compile_args = [*flags, f"-include{self.preludes[effort]}"] if self.is_gcc else flags
        super().build_extension(extension)
        store(module, cached)
        self.progress.advance()


def is_module_file(module: str) -> bool:
    """Whether a built-in module has this besides its loops. Such code spends its time on Python objects."""
    return module.startswith("shoal.node.modules.") and not module.endswith("_loops")


def effort_for(module: str) -> str:
    name = module.rpartition(".")[2]
    if is_module_file(module):
        return "cold"
    return "hot" if name in HOT_MODULES.split() else "cold" if name in COLD_MODULES.split() else "usual"


def c_flags(effort: str, *, is_gcc: bool) -> list[str]:
    """The user's flags come last, and win."""
    for_gcc = [*GCC_FLAGS, *GCC_EFFORTS[effort]] if is_gcc else []
    return [*C_FLAGS, *for_gcc, *shlex.split(os.environ.get("CFLAGS", ""))]


def digest(*inputs: object) -> str:
    return sha256(repr(inputs).encode()).hexdigest()[:16]


def store(file: Path | str, cached: Path) -> None:
    """An interrupted or concurrent build must never find half a file."""
    os.replace(shutil.copy(file, f"{cached}.{os.getpid()}"), cached)


def fingerprint(extension: Extension) -> str:
    """A hash of all that affects the generated C."""
    from Cython import __version__

    if extension.name == UTILITIES:
        return digest(__version__, DIRECTIVES, UTILITIES, UNUSED_UTILITIES)
    texts = [path.read_bytes() for path in inputs_of(extension.name, extension.sources)]
    return digest(__version__, DIRECTIVES, UTILITIES, texts)


def inputs_of(name: str, sources: list[str]) -> list[Path]:
    """A module's source and all its headers. Cython's own list misses `from package cimport module`."""
    inputs = [*map(Path, sources), *(header for header in HEADERS if name.endswith(f".{header.stem}"))]
    for path in inputs:  # grows until it has every file that a cimport or an include names
        inputs += [file for file in files_named_in(path) if file not in inputs]
    return inputs


@cache
def files_named_in(path: Path) -> list[Path]:
    text = path.read_text(encoding="utf-8").replace("\\\n", " ")
    names = set(re.findall(r"\w+", " ".join(CIMPORT.findall(text))))
    return [*map(path.with_name, INCLUDE.findall(text)), *(file for file in HEADERS if file.stem in names)]


def translate(targets: dict[str, Path], processes: int) -> None:
    """Write the C for these modules. An error in one does not discard the work on the others."""
    from Cython.Build import cythonize

    root = "src" if HAS_LINKS else assemble_package()
    options = {
        "include_path": [root],
        "compiler_directives": DIRECTIVES,
        "shared_utility_qualified_name": UTILITIES,
        "shared_utility_features_disabled": UNUSED_UTILITIES,
        "force": True,
        "quiet": True,
    }
    sources = module_sources(f"{root}/shoal/node")
    modules = [Extension(name, sources[name]) for name in targets]
    progress = Progress("step 1 of 2, generating C", len(targets))
    errors = []
    with TemporaryDirectory() as folder:
        to_c = partial(cythonize, build_dir=folder, **options)
        warm_up(to_c, folder)
        for job in run_in_workers(to_c, modules, processes):
            if error := job.exception():
                errors.append(str(error))
            else:
                (result,) = job.result()
                store(result.sources[0], targets[result.name])
            progress.advance()
    if errors:
        raise CompileError(f"Cython reported errors: {', '.join(errors)}")


def warm_up(to_c: Callable, folder: str) -> None:
    """Translate an empty module, so that forked workers inherit what Cython sets up on its first use."""
    if multiprocessing.get_start_method() == "fork":
        empty = Path(folder, "empty.pyx")
        empty.touch()
        to_c(str(empty))


def run_in_workers(task: Callable, modules: list[Extension], processes: int) -> Iterator[Future]:
    """Run the task for each module, in processes without a garbage collector.

    Cython would spend two fifths of its time there. New processes for each batch limit the memory instead.
    """
    batch_size = processes * MODULES_PER_WORKER
    for start in range(0, len(modules), batch_size):
        with ProcessPoolExecutor(processes, initializer=gc.disable) as pool:
            yield from [pool.submit(task, module) for module in modules[start : start + batch_size]]


def remove_modules(directory: Path) -> None:
    for path in list(directory.rglob(f"*{build_record.SUFFIX}")):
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
    return [Extension(name, sources) for name, sources in module_sources(NODE).items()]


def module_sources(root: str) -> dict[str, list[str]]:
    """By the module's name. Cython generates its utilities from no source."""
    paths = build_record.module_sources(NODE)
    return {UTILITIES: []} | {build_record.module_name(stem): [f"{root}/{paths[stem]}"] for stem in paths}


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
        cmdclass={"build_py": CopyCurrentSources, "build_ext": BuildAllOrNone},
    )
