"""Follows imports from the entry, to find the project's modules and the packages that they need."""

import functools
import marshal
import os
import posixpath
import sys
from pathlib import Path
from typing import NamedTuple

from . import analysis, layers
from .analysis import Import, SourceFacts
from .cache import BuildCache
from .inputs import read_file
from .messages import BuildError
from .settings import BuildSettings

# A syntax error in a longer line, which is probably generated, is reported without the line.
MAX_QUOTED_LINE_LENGTH = 500


class ExternalImport(NamedTuple):
    """An import of a top-level module that is neither in the project nor in the standard library."""

    # `file:line`, for messages.
    location: str
    # The function cannot start without it.
    is_required: bool
    is_guarded: bool


class SourceFiles:
    """Reads, analyzes and compiles files. Each is read once, so that a build sees one version of it."""

    def __init__(self, root: Path, cache: BuildCache, inputs: set[Path]) -> None:
        self._root, self._cache, self._inputs = root, cache, inputs
        self._contents: dict[str, bytes] = {}
        self._total_bytes = 0
        self._facts: dict[str, SourceFacts] = {}

    def read(self, name: str) -> bytes:
        """The content of a file of the project."""
        if name not in self._contents:
            self._inputs.add(self._root / name)
            self._contents[name] = read_file(self._root / name, self._total_bytes)
            self._total_bytes += len(self._contents[name])
        return self._contents[name]

    def facts(self, name: str) -> SourceFacts:
        """Analyzes a source file of the project. An invalid one has no imports."""
        if name not in self._facts:
            key = self._cache.key("facts", self.read(name))
            if cached := self._cache.get(key):
                imports, *rest = marshal.loads(cached)
                facts = SourceFacts(tuple(Import(*fields) for fields in imports), *rest)
            else:
                try:
                    facts = analysis.analyze(self.read(name))
                except layers.COMPILE_ERRORS:
                    facts = SourceFacts()
                self._cache.put(key, marshal.dumps(([tuple(it) for it in facts.imports], *facts[1:])))
            self._facts[name] = facts
        return self._facts[name]

    def compile(self, source: bytes, filename: str) -> bytes:
        """A cached `layers.try_compile`."""
        key = self._cache.key("bytecode", filename, source)
        bytecode = self._cache.get(key)
        if bytecode is None:
            bytecode = layers.try_compile(source, filename)
            self._cache.put(key, bytecode)
        return bytecode

    def check_syntax(self, name: str) -> None:
        """Raises a BuildError with the location of the first error in a source file of the project."""
        source = self.read(name)
        if self.compile(source, f"/opt/app/{name}"):
            return
        if source.startswith((b"\xff\xfe", b"\xfe\xff")) or b"\0" in source[:4]:
            raise BuildError(f"{name} is encoded in UTF-16 or UTF-32, which Python cannot read; save it as UTF-8")
        try:
            layers.compile_source(source, str(self._root / name))
        except SyntaxError as error:
            raise BuildError(_describe_syntax_error(name, error)) from None
        except layers.COMPILE_ERRORS as error:
            raise BuildError(f"{name}: {type(error).__name__}: {error}") from None


def _describe_syntax_error(name: str, error: SyntaxError) -> str:
    location = "".join(f":{number}" for number in (error.lineno, error.offset) if number and number > 0)
    message = f"{name}{location}: {type(error).__name__}: {error.msg}"
    if error.text and len(error.text) <= MAX_QUOTED_LINE_LENGTH and error.offset and error.offset > 0:
        line = error.text.rstrip().replace("\t", " ")
        message += f"\n    {line}\n    {'^':>{error.offset}}"
    return message


class Program:
    """The modules that the entry imports, directly or indirectly. File names are relative to the project."""

    def __init__(self, settings: BuildSettings, sources: SourceFiles) -> None:
        self._root, self.sources = settings.root, sources
        has_src_layout = (self._root / "src").is_dir() and not (self._root / "src/__init__.py").exists()
        # The directories that the function appends to sys.path.
        self.extra_path = ["src"] if has_src_layout and not settings.is_single_script else []
        # Whether the function cannot start without the module, by file name.
        self.modules: dict[str, bool] = {}
        self.external: dict[str, ExternalImport] = {}
        # Thousands of imports ask about the same few paths.
        self._is_file = functools.cache(lambda name: os.path.isfile(self._root / name))
        self._is_directory = functools.cache(lambda name: os.path.isdir(self._root / name))
        self._pending: list[tuple[str, str]] = []
        self._directories = ["", *self.extra_path]
        self.script = settings.entry if settings.is_script_entry else None
        if self.script:
            if directory := posixpath.dirname(self.script):
                self._directories.insert(0, directory)
                self.extra_path.insert(0, ".")
            self._add(self.script, "", True)
        else:
            module, _, attribute = settings.entry.partition(":")
            self._follow(module, "faasm.toml", Import(module, 0, False, False, False, False), True)
            if not attribute:
                self._follow(f"{module}.__main__", "faasm.toml", Import(module, 0, True, False, False, False), True)
        if settings.web_entry:
            module = settings.web_entry.partition(":")[0]
            self._follow(module, settings.entry, Import(module, 0, False, False, False, False), False)
        self._follow_pending()
        for name in [name for name, is_required in self.modules.items() if is_required]:
            sources.check_syntax(name)

    def _add(self, name: str, package: str, is_required: bool) -> None:
        if name not in self.modules or is_required > self.modules[name]:
            self.modules[name] = is_required
            self._pending.append((name, package))

    def _follow_pending(self) -> None:
        while self._pending:
            name, package = self._pending.pop()
            for statement in self.sources.facts(name).imports:
                if module := statement.absolute_name(package):
                    is_required = self.modules[name] and statement.is_required
                    self._follow(module, f"{name}:{statement.line}", statement, is_required)

    def _follow(self, module: str, location: str, statement: Import, is_required: bool) -> None:
        """Adds a module and its parent packages, or records that it is external."""
        parts = module.split(".")
        if not all(part and "/" not in part for part in parts):
            return
        for directory in self._directories:
            if found := self._locate(directory, parts):
                for name, package in found:
                    self._add(name, package, is_required)
                return
        if parts[0] in sys.stdlib_module_names or parts[0] == "__main__" or statement.is_member:
            return
        known = self.external.get(parts[0])
        if known is None or (is_required, not statement.is_guarded) > (known.is_required, not known.is_guarded):
            self.external[parts[0]] = ExternalImport(location, is_required, statement.is_guarded)

    def _locate(self, directory: str, parts: list[str]) -> list[tuple[str, str]]:
        """The files that an import runs, each with its package, as far as they exist under a directory."""
        found = []
        for count in range(1, len(parts) + 1):
            base = posixpath.join(directory, *parts[:count])
            if self._is_file(f"{base}/__init__.py"):
                found.append((f"{base}/__init__.py", ".".join(parts[:count])))
            elif self._is_file(f"{base}.py"):
                return [*found, (f"{base}.py", ".".join(parts[: count - 1]))]
            elif not self._is_directory(base):
                break
        return found

    def provides(self, module: str) -> bool:
        """Whether the project has a directory that can be imported under this name, as a namespace package."""
        return any(os.path.isdir(self._root / directory / module) for directory in self._directories)
