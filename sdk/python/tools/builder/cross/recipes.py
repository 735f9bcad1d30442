"""Reads the recipes in sdk/toolchains/python/packages. docs/internals/python-extensions.md describes their keys."""

import configparser
import dataclasses
import fnmatch
import functools
from pathlib import Path
from typing import Any

import tomllib

from ..cache import digest
from ..runtime import CROSS_FILES, RECIPES, TOOLCHAINS


@dataclasses.dataclass(frozen=True)
class Recipe:
    """How a package is built. The defaults apply to a package that has no recipe, whose `name` is empty."""

    name: str = ""
    cflags: list[str] = dataclasses.field(default_factory=list)
    requires: list[str] | None = None
    omit: list[str] = dataclasses.field(default_factory=list)
    optional: bool = False
    prefers: dict[str, str] = dataclasses.field(default_factory=dict)
    settings: dict[str, str | list[str]] = dataclasses.field(default_factory=dict)
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    libraries: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    tool_edits: list[dict[str, str]] = dataclasses.field(default_factory=list)

    @property
    def directory(self) -> Path:
        """The directory with the recipe's files."""
        return RECIPES / self.name

    @property
    def version(self) -> str | None:
        """The version that the recipe was tested with."""
        return source_field(self.name, "version") if self.name else None

    @property
    def is_supported(self) -> bool:
        """Whether the package's own tests have passed."""
        tests = self.directory / "tests.toml"
        return tests.is_file() and "passed" in read_toml(tests)

    def omits(self, path: str) -> bool:
        """Whether only the package's tests need a file of its wheel."""
        return any(fnmatch.fnmatchcase(path, pattern) for pattern in self.omit)

    def fingerprint(self) -> str:
        """A hash of everything that affects the wheel, apart from its source."""
        files = [it for it in self.directory.rglob("*") if it.is_file() and it.suffix != ".toml"] if self.name else []
        contents = (it.read_bytes() for it in [*sorted(files), CROSS_FILES / "overflow-types.txt"])
        options = [self.cflags, self.requires, self.settings, self.environment, self.libraries, self.tool_edits]
        sources = [source_field(name, "sha256") for name in ["numpy", *(it["source"] for it in self.libraries)]]
        return digest(repr([options, sources, read_toml(CROSS_FILES / "tool-edits.toml")["all"]]), *contents)


def read_toml(path: Path) -> dict[str, Any]:
    """Parses a TOML file."""
    return tomllib.loads(path.read_text(encoding="utf-8"))


@functools.cache
def all_recipes() -> dict[str, Recipe]:
    """The recipes, by the normalized names of their packages."""
    tables = {path.parent.name: read_toml(path) for path in sorted(RECIPES.glob("*/recipe.toml"))}
    return {name: Recipe(name, **{key.replace("-", "_"): it[key] for key in it}) for name, it in tables.items()}


def find(name: str) -> Recipe:
    """The recipe of a package, or the defaults."""
    return all_recipes().get(name, Recipe())


def source_field(name: str, key: str) -> str:
    """A value in sources.ini."""
    return _sources()[name][key]


@functools.cache
def _sources() -> configparser.ConfigParser:
    parser = configparser.ConfigParser(interpolation=None)
    parser.read(TOOLCHAINS / "sources.ini", encoding="utf-8")
    return parser
