"""Builds wheels from source trees, and caches them.

A wheel is stored under a hash of its source and its recipe. An interrupted or failed build leaves its directory behind,
so that Meson, CMake and Cargo resume. So does that of a local package, which is likely to be edited.
"""

import contextlib
import fcntl
import os
import re
import shutil
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from .. import native
from ..cache import digest
from ..messages import BuildError, note, warn
from ..run_pip import Pip
from ..runtime import CROSS_FILES, Runtime
from ..settings import environment_switch
from . import bundles, recipes, trees, wheel_file
from .build_log import COMMAND_TIMEOUT_SECONDS, BuildLog
from .environment import BuildEnvironment
from .recipes import Recipe

# A build directory may take a gigabyte, so it is deleted when it has not been used for this long.
MAX_IDLE_SECONDS = 7 * 24 * 3600
# Casts between the elements of an array, which have 64 bits, and types that have 32. The compiler cannot check them.
UNCHECKED_CAST = re.compile(
    rb"(\( *(const +)?long|[(<] *(const +)?(\w+\.)?(npy_intp|Py_ssize_t)) *\* *[)>] *\(?"
    rb"(\w+\.)?(PyArray_(DATA|GETPTR)|\w+\.(data|buf)\b)"
    rb"|< *(\w+\.)?intp_t *\* *> *\w+\.(shape|strides)\b"
)


class SourcePackage(NamedTuple):
    """A package to build."""

    name: str
    # Empty if only the build can tell.
    version: str
    # Why it is needed, for messages.
    origin: str
    # The source tree. None stands for the recipe's own source, which is downloaded on demand.
    directory: Path | None
    # The hash of the archive that the tree comes from, if any.
    sha256: str | None
    # The tree is the user's own, and must not be changed.
    is_local: bool = False


def source_of(recipe: Recipe) -> SourcePackage:
    """The source that a recipe was tested with."""
    version, sha256 = (recipes.source_field(recipe.name, key) for key in ("version", "sha256"))
    return SourcePackage(recipe.name, version, "from its recipe", None, sha256)


class WheelCache:
    """The wheels that were built on this machine, and those that come with the runtime."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._directory = Path(os.environ["FAASM_CACHE"], "python-wheels").absolute()

    def available(self) -> list[Path]:
        """The wheels of recipes that need no build."""
        cached = (self._location(source_of(it)).glob("*.whl") for it in recipes.all_recipes().values())
        prebuilt = sorted(self._runtime.directory.glob("wheels/*.whl"))
        return list({path.name: path for paths in (prebuilt, *cached) for path in paths}.values())

    def build(self, package: SourcePackage, pip: Pip) -> Path:
        """Returns the wheel of a package, which is built unless it is cached."""
        work, location = self._work_directory(package), self._location(package)
        subject = f"{package.name} {package.version}".strip()
        with _locked(work, subject):
            if wheel := next(location.glob("*.whl"), None):
                return wheel
            if re.search(r"[\s'\"]", str(self._directory)):
                raise BuildError(f"cannot build {subject} in {work}, which has a space or a quote; set FAASM_CACHE")
            self._evict()
            log = BuildLog(self._directory / f"logs/{work.name}.log", subject, package.origin)
            caveat = "" if package.is_local or _recipe_for(package).name else ", where it is untested"
            note(f"building {subject} for WebAssembly{caveat}; the log is {log.path}")
            try:
                files = _build(package, work, self._runtime, pip, log)
            except (ValueError, OSError, zipfile.BadZipFile) as error:
                raise log.error(str(error)) from None
            if package.is_local:
                trees.empty_directory(location.parent)
            wheel = wheel_file.write(location, files)
            if not package.is_local and not environment_switch("FAASM_PYTHON_KEEP_BUILDS"):
                shutil.rmtree(work)
        note(f"built {wheel}")
        return wheel

    def export(self, names: list[str], directory: Path, pip: Pip) -> None:
        """Writes the wheels of these recipes, or of all supported ones, without their tests."""
        known = recipes.all_recipes()
        if unknown := sorted(set(names).difference(known)):
            raise BuildError(f"there is no recipe for {', '.join(unknown)}; expected one of {', '.join(known)}")
        for recipe in [known[name] for name in names] or [it for it in known.values() if it.is_supported]:
            files = wheel_file.read(self.build(source_of(recipe), pip))
            wheel_file.write(directory, {path: data for path, data in files.items() if not recipe.omits(path)})

    def _work_directory(self, package: SourcePackage) -> Path:
        identity = digest(package.sha256 or str(package.directory))[:12]
        return self._directory / "build" / re.sub(r"[^A-Za-z0-9]", "-", f"{package.name}-{identity}")

    def _location(self, package: SourcePackage) -> Path:
        content = package.sha256 or (package.directory and trees.fingerprint(package.directory))
        assert content, "a package should have an archive or a tree"
        key = digest(wheel_file.TAG, content, _recipe_for(package).fingerprint())[:20]
        return self._work_directory(package) / "wheels" / key if package.is_local else self._directory / key

    def _evict(self) -> None:
        for lock in self._directory.glob("build/*.lock"):
            if time.time() - lock.stat().st_mtime > MAX_IDLE_SECONDS:
                shutil.rmtree(lock.with_suffix(""), ignore_errors=True)
                (self._directory / f"logs/{lock.stem}.log").unlink(missing_ok=True)


def _recipe_for(package: SourcePackage) -> Recipe:
    return Recipe() if package.is_local else recipes.find(package.name)


@contextlib.contextmanager
def _locked(work: Path, subject: str) -> Iterator[None]:
    work.parent.mkdir(parents=True, exist_ok=True)
    with work.with_suffix(".lock").open("wb") as file:
        for second in range(COMMAND_TIMEOUT_SECONDS):
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if second == 1:
                note(f"waiting for another process that is building {subject}")
            time.sleep(1)
        else:
            raise BuildError(f"another process is still building {subject} in {work}")
        yield


def _build(package: SourcePackage, work: Path, runtime: Runtime, pip: Pip, log: BuildLog) -> dict[str, bytes]:
    """Runs the steps of a build, and returns the files of the wheel."""
    recipe = _recipe_for(package)
    if recipe.name and not recipe.is_supported:
        warn(f"{recipe.name} is not supported: its own tests have not run in a function, and its build may fail")
    elif recipe.name and package.version != recipe.version:
        warn(f"only version {recipe.version} of {recipe.name} is tested in functions")
    environment = BuildEnvironment(work, runtime, recipe, log)
    _prepare_source(package, environment.source, log)
    if not recipe.name:
        _warn_about_casts(package.name, environment.source)
    system = _build_system(environment.source)
    requires = list(system.get("requires", ["setuptools"]) if recipe.requires is None else recipe.requires)
    if any(re.match(r"maturin|setuptools[-_]rust", it) for it in requires):
        environment.check_rust()
    requires += ["cmake", "ninja"] if recipe.libraries else []
    environment.install_tools(requires, pip, package.is_local)
    licenses = {name: text for it in recipe.libraries for name, text in environment.build_library(it).items()}
    environment.call_backend(system, "requires", work / "requires.txt")
    # meson-python asks for patchelf, which it runs only on ELF files.
    requires += [it for it in (work / "requires.txt").read_text("utf-8").splitlines() if not it.startswith("patchelf")]
    environment.install_tools(requires, pip, package.is_local)
    environment.call_backend(system, "wheel", trees.empty_directory(work / "dist"))
    files = {name: data for wheel in work.glob("dist/*.whl") for name, data in wheel_file.read(wheel).items()}
    for name in [name for name, data in files.items() if native.is_native(name) or bundles.is_bundle(data)]:
        if not bundles.is_bundle(files[name]):
            raise log.error(f"{name} was not compiled for WebAssembly")
        files[re.sub(r"\.[^/]*$", wheel_file.EXTENSION_SUFFIX, name)] = files.pop(name)
    metadata = wheel_file.metadata_directory(files)
    return files | {f"{metadata}/licenses/{name}": text for name, text in licenses.items()}


def _prepare_source(package: SourcePackage, destination: Path, log: BuildLog) -> None:
    """Brings the copy in which the backend runs up to date."""
    tree, recipe = package.directory, _recipe_for(package)
    if tree is None:
        tree = trees.empty_directory(destination.with_name("unpacked"))
        log.run("downloading the source", [CROSS_FILES / "sources", "unpack", recipe.name], cwd=tree)
    if any(recipe.directory.glob("*.patch")):
        activity = f"applying the patches for version {recipe.version}"
        log.run(activity, [CROSS_FILES / "sources", "patch", recipe.directory], cwd=tree)
    trees.mirror(tree, trees.files_in(tree) if package.is_local else tree.rglob("*"), destination)
    # Some backends derive the version from the repository.
    if package.is_local and (tree / ".git").is_dir():
        (destination / ".git").symlink_to(tree / ".git")


def _build_system(source: Path) -> dict[str, Any]:
    project = source / "pyproject.toml"
    system = recipes.read_toml(project).get("build-system", {}) if project.is_file() else {}
    requires = system.get("requires", []) if isinstance(system, dict) else None
    if not isinstance(requires, list) or not all(isinstance(it, str) for it in requires):
        raise ValueError("`requires` under [build-system] in pyproject.toml must be a list of strings")
    return dict(system)


def _warn_about_casts(name: str, source: Path) -> None:
    for path in sorted(source.rglob("*")):
        text = path.read_bytes() if path.suffix in (".c", ".cc", ".cpp", ".pyx") and path.is_file() else b""
        match = None if text.startswith(b"/* Generated by Cython") else UNCHECKED_CAST.search(text)
        if match:
            line = text.count(b"\n", 0, match.start()) + 1
            warn(
                f"{name}: {path.relative_to(source)}:{line}: `{match[0].decode()}` may give wrong results: numpy's "
                "default integers and intp_t have 64 bits, but long, Py_ssize_t and npy_intp have 32"
            )
