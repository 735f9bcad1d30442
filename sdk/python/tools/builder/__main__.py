"""usage: build ROOT OUTPUT [--mpi] (--script FILE | --settings JSON)
       build --wheels DIRECTORY [NAME...]

Writes the package of the project in ROOT to OUTPUT. JSON is the `[build]` table of the project's manifest. The report on
stdout is a JSON object: `inputs` lists the files on which the result depends, and `error` is the message of a failure.

The second form writes the wheels of the named recipes, or of all supported ones, to DIRECTORY.
"""

import json
import os
import posixpath
import re
import signal
import sys
import tempfile
from pathlib import Path

from . import dependencies, layers, requirements, settings
from .cache import BuildCache
from .cross import trees
from .dependencies import Dependencies
from .indexes.policy import IndexPolicy
from .messages import BuildError, warn
from .program import Program, SourceFiles
from .runtime import CROSS_FILES, NUMPY_PACKAGES, NUMPY_SETUP, SDK, Runtime
from .selection import FileSelection
from .settings import BuildSettings

SDK_SOURCES = SDK / "src"
SDK_PACKAGES = ("faasm", "pyfaasm")
# What a project's tests import has no bearing on the function.
TEST_FILE = re.compile(r"(.*/)?(tests?/.*|test_[^/]*|[^/]*_test\.py|conftest\.py)")
# A function that mentions one of these names writes or returns its own output.
OUTPUT_NAMES = re.compile(rb"\b(faasm_main|write_output)\b")


def build(project: BuildSettings, output: Path, is_mpi: bool, inputs: set[Path]) -> None:
    """Writes the package, and adds the files that it depends on to `inputs`."""
    cache, runtime = _open_runtime()
    sources = SourceFiles(project.root, cache, inputs)
    program = Program(project, sources)
    files = {name: sources.read(name) for name in FileSelection(project, program).select()}
    code = [
        name for name in files if name in program.modules or (name.endswith(".py") and not TEST_FILE.fullmatch(name))
    ]

    wanted = requirements.find(project, program)
    installed = dependencies.resolve(wanted, project, runtime, cache, inputs) if wanted else Dependencies()
    with_numpy = installed.needs_numpy or _needs_numpy(program, code, runtime)
    with_threads = _needs_threads(program, code) if project.threads is None else project.threads
    _warn_about_missing_modules(program, installed)

    description = {"entry": project.entry, "path": program.extra_path}
    if project.web_entry:
        description["web_entry"] = project.web_entry
    # Web frameworks derive the validators of static files from these times.
    modified = {name: int((project.root / name).stat().st_mtime) for name in files if not name.endswith(".py")}
    files[".faasm.json"] = json.dumps(description).encode()
    # The project's own copy of a package precedes the installed one in sys.path, so it needs the extensions too.
    for extension in installed.extensions:
        for directory in ("", "src/"):
            if f"{directory}{extension.path.partition('/')[0]}/__init__.py" in files:
                files[directory + extension.path] = extension.symbol.encode()
    parts: dict[str, bytes | Path] = {"python": runtime.standard_library, "faasm": _sdk_layer(cache)}
    if with_numpy:
        parts["numpy"] = runtime.numpy_layer
    if installed.layer:
        parts["packages"] = installed.layer
    parts["app"] = layers.pack("app", files, sources.compile, modified)

    defaults: dict[str, object] = {}
    # A rank starts once, in the working directory of its job.
    if not is_mpi:
        defaults = {"snapshot": True, "working_directory_layer": "app"}
        # What a plain script prints is its result, as under `python`.
        if ":" not in project.entry and not any(OUTPUT_NAMES.search(files.get(name, b"")) for name in program.modules):
            defaults["stdout_is_output"] = True
    layers.write_package(output, _interpreter(installed, runtime, cache, with_numpy, with_threads), parts, defaults)
    cache.evict()


def _open_runtime() -> tuple[BuildCache, Runtime]:
    cache = BuildCache(Path(os.environ["FAASM_CACHE"], "python-builds"))
    return cache, Runtime(Path(os.environ["FAASM_PYTHON_RUNTIME"]).absolute(), cache)


def _interpreter(
    installed: Dependencies, runtime: Runtime, cache: BuildCache, with_numpy: bool, with_threads: bool
) -> bytes | Path:
    """One of the runtime's interpreters, or else one that is linked from the same parts and the extensions."""
    plain = runtime.interpreter(with_numpy, with_threads)
    if not installed.extensions:
        return plain
    symbols = (it.symbol for it in installed.extensions)
    key = cache.key("interpreter", f"{plain} {plain.stat().st_mtime_ns}", trees.fingerprint(CROSS_FILES), *symbols)
    module = cache.get(key)
    if module is None:
        # Imported here, because most builds link nothing.
        from .cross import link

        module = link.interpreter(list(installed.extensions), runtime, with_numpy, with_threads)
        cache.put(key, module)
    return module


def _needs_threads(program: Program, code: list[str]) -> bool:
    """Whether the project's own code starts threads, or the entry uses Django's ASGI handler, which does."""
    imported = {it.module for name in program.modules for it in program.sources.facts(name).imports}
    return "django.core.asgi" in imported or any(program.sources.facts(name).starts_threads for name in code)


def _needs_numpy(program: Program, code: list[str], runtime: Runtime) -> bool:
    """Whether the project's own code imports numpy or mpi4py. Fails if it must, and they are not built."""
    if runtime.has_numpy:
        imported = {it.module.partition(".")[0] for name in code for it in program.sources.facts(name).imports}
        return not NUMPY_PACKAGES.isdisjoint(imported | program.external.keys())
    for name in sorted(NUMPY_PACKAGES.intersection(program.external)):
        use = program.external[name]
        message = f"{use.location} imports {name}, which is not built; {NUMPY_SETUP}"
        if use.is_required:
            raise BuildError(message)
        if not use.is_guarded:
            warn(message)
    return False


def _warn_about_missing_modules(program: Program, installed: Dependencies) -> None:
    available = {*SDK_PACKAGES, *NUMPY_PACKAGES, *installed.modules}
    for name, use in sorted(program.external.items()):
        if use.is_required and name not in available and not program.provides(name):
            warn(f"{use.location} imports {name}, which no requirement provides; add its package to requirements.txt")


def _sdk_layer(cache: BuildCache) -> bytes:
    paths = (path for package in SDK_PACKAGES for path in sorted((SDK_SOURCES / package).rglob("*.py")))
    files = {posixpath.join(*path.relative_to(SDK_SOURCES).parts): path.read_bytes() for path in paths}
    key = cache.key("sdk", *(part for item in files.items() for part in item))
    layer = cache.get(key)
    if layer is None:
        layer = layers.pack("faasm", files)
        cache.put(key, layer)
    return layer


def _export_wheels(directory: Path, names: list[str]) -> None:
    from .cross.wheels import WheelCache
    from .run_pip import Pip

    try:
        _, runtime = _open_runtime()
        policy = IndexPolicy(requirements.Requirements("the recipes", ""), Path.cwd(), set())
        with tempfile.TemporaryDirectory() as scratch:
            WheelCache(runtime).export(names, directory, Pip(runtime, Path.cwd(), Path(scratch), policy))
    except BuildError as error:
        sys.exit(f"faasm: error: {error}")


def main() -> None:
    """Builds a package and prints the report."""
    if sys.argv[1] == "--wheels":
        _export_wheels(Path(sys.argv[2]), sys.argv[3:])
        return
    root, output, *options, source = sys.argv[1:]
    inputs: set[Path] = set()
    message = None
    try:
        if "--script" in options:
            project = settings.for_script(Path(root), Path(source))
        else:
            project = settings.for_directory(Path(root), json.loads(source))
        build(project, Path(output), "--mpi" in options, inputs)
    except BuildError as error:
        message = str(error)
    except OSError as error:
        message = f"{error.filename}: {error.strerror}" if error.filename else f"failed to build the function: {error}"
    except RecursionError:
        message = f"{root} has directories that are nested too deeply; list them in `exclude` under [build]"
    except MemoryError:
        message = f"out of memory while building {root}; list its largest files in `exclude` under [build]"
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    report = json.dumps({"inputs": sorted(map(str, inputs)), "error": message}, ensure_ascii=False)
    # JSON cannot represent a path that is not UTF-8.
    sys.stdout.buffer.write(report.encode(errors="replace"))
    sys.exit(1 if message else 0)
