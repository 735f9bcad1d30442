"""The files that `faasm setup --lang python` built, and the choice among its interpreters."""

import json
import re
import tarfile
from pathlib import Path

from .cache import BuildCache
from .messages import BuildError

SDK = Path(__file__).resolve().parents[2]
LAUNCHER, TOOLCHAINS = SDK / "runtime", SDK.parent / "toolchains"
CROSS_FILES, RECIPES = TOOLCHAINS / "python/cross", TOOLCHAINS / "python/packages"
# The packages with native code that the second interpreter has.
NUMPY_PACKAGES = frozenset({"numpy", "mpi4py"})
NUMPY_SETUP = "run `faasm setup --lang python --with numpy`"


class Runtime:
    """The directory with the interpreters and their layers."""

    def __init__(self, directory: Path, cache: BuildCache) -> None:
        self.directory, self._cache = directory, cache
        # The headers and static libraries.
        self.prefix = directory / "prefix"
        self.standard_library = directory / "stdlib.tar"
        self.numpy_layer = directory / "numpy/packages.tar"
        if not (self.standard_library.is_file() and (directory / "python.wasm").is_file()):
            raise BuildError("the Python runtime is not installed; run `faasm setup --lang python`")
        self.has_numpy = self.numpy_layer.is_file() and (directory / "numpy/python.wasm").is_file()

    def interpreter(self, with_numpy: bool, with_threads: bool) -> Path:
        """The module for a function."""
        name = "python-threads.wasm" if with_threads else "python.wasm"
        path = self.directory / "numpy" / name if with_numpy else self.directory / name
        if not path.is_file():
            raise BuildError(f"{path} is missing; {NUMPY_SETUP if with_numpy else 'run `faasm setup --lang python`'}")
        return path

    def package_versions(self) -> dict[str, str]:
        """The versions of numpy and mpi4py, if they are built."""
        if not self.has_numpy:
            return {}
        status = self.numpy_layer.stat()
        key = self._cache.key("versions", f"{status.st_ino} {status.st_size} {status.st_mtime_ns}")
        if cached := self._cache.get(key):
            return dict(json.loads(cached))
        with tarfile.open(self.numpy_layer) as archive:
            matches = [re.fullmatch(r"(?:\./)?(\w+)-([^/]+)\.dist-info/METADATA", it) for it in archive.getnames()]
        versions = {match[1]: match[2] for match in matches if match}
        self._cache.put(key, json.dumps(versions).encode())
        return versions
