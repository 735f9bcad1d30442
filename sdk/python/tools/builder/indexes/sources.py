"""Reads which packages are tied to a source: by `[tool.uv.sources]`, by uv's lock file, or by Poetry or PDM."""

import posixpath
import re
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ..messages import BuildError
from ..requirements import REQUIREMENT_NAME, normalize
from .project import Document, Project, read_document
from .uv_settings import Index, absolute_url, defined_indexes

# A later major version of uv.lock may mean something else.
LOCK_VERSION = 1
PYPI = "https://pypi.org/simple"
EXPORT = "run `uv export -o requirements.txt`, or require it by its path or URL"
DIRECT_REQUIREMENT = re.compile(r"[^;]*@")


def names_in(requirements: list[Any]) -> set[str]:
    """The names of the packages in a list of requirements."""
    matches = (REQUIREMENT_NAME.match(line) for line in requirements if isinstance(line, str))
    return {normalize(match[1]) for match in matches if match}


def declared_names(project: Project) -> set[str]:
    """The project's direct dependencies of any kind. uv applies sources only to these."""
    lists = []
    for document in project.documents:
        lists += [document.items("dependencies", str), document.table("project").items("dependencies", str)]
        lists += [document.table("build-system").items("requires", str)]
        for groups in (document.table("project", "optional-dependencies"), document.table("dependency-groups")):
            lists += [groups.items(name, object) for name in groups.values]
        for key in ("dev-dependencies", "constraint-dependencies", "override-dependencies"):
            lists.append(document.table("tool", "uv").items(key, object))
    return names_in([line for lines in lists for line in lines])


def uv_sources(project: Project, configured: list[Index]) -> dict[str, list[dict[str, Any]]]:
    """For each package, its alternatives. Each has a `marker` and an `origin`, and either an `index` or an `error`."""
    tables = [document.table("tool", "uv") for document in project.documents]
    # A variable replaces the project's index of the same name. Other files cannot define the index of a source.
    indexes = [index for index in configured if index.scope == "environment"]
    indexes += [index for settings in tables for index in defined_indexes(settings, "project")]
    found: dict[str, list[dict[str, Any]]] = {}
    # A member's sources replace those of its workspace.
    for settings in reversed(tables):
        sources = settings.table("sources")
        for name, value in sources.values.items():
            entries = [sources.table(name)] if isinstance(value, dict) else sources.tables(name)
            # `shared_sources` covers those of an extra or a group.
            entries = [entry for entry in entries if not {"extra", "group"} & entry.values.keys()]
            found[normalize(name)] = [_alternative(entry, indexes) for entry in entries]
    return {name: alternatives for name, alternatives in found.items() if alternatives}


def shared_sources(documents: list[Document]) -> dict[str, str]:
    """The packages with a source in an extra, a group or another member, with the error if they are not locked.

    uv resolves all of those together, so such a source may apply to the project's own dependencies too.
    """
    found: dict[str, str] = {}
    for document in documents:
        cause = f"[tool.uv.sources] in {document.path} has a source for it, which uv may apply here too; run `uv lock`"
        found |= dict.fromkeys(map(normalize, document.table("tool", "uv", "sources").values), cause)
    return found


def _alternative(entry: Document, indexes: list[Index]) -> dict[str, Any]:
    origin = f"[tool.uv.sources] in {entry.path}"
    common = {"marker": entry.get("marker", str), "origin": origin}
    wanted = entry.get("index", str)
    if wanted is None:
        return common | {"error": f"{origin} takes it from a path, URL or repository, which pip cannot read; {EXPORT}"}
    index = next((index for index in indexes if index.name == wanted), None)
    if index is None:
        return common | {"error": f"{origin} takes it from the index `{wanted}`; define that in [[tool.uv.index]]"}
    return common | {"index": index._asdict()}


def unindexed_packages(project: Project) -> dict[str, str]:
    """The packages that other settings take from a path, URL or repository, with the error for each."""
    found: dict[str, str] = {}
    for document in project.documents:
        for key in ("constraint-dependencies", "override-dependencies"):
            lines = document.table("tool", "uv").items(key, object)
            direct = names_in([line for line in lines if DIRECT_REQUIREMENT.match(str(line))])
            found |= dict.fromkeys(direct, f"`{key}` in {document.path} takes it from a URL; {EXPORT}")
        for name, options in _poetry_dependencies(document.table("tool", "poetry")):
            if {"path", "git", "url"} & options.keys():
                found[name] = f"Poetry takes it from a path, URL or repository in {document.path}; require it by that"
    return found


def _poetry_dependencies(group: Document) -> Iterator[tuple[str, dict[str, Any]]]:
    for name, value in group.table("dependencies").values.items():
        for options in value if isinstance(value, list) else [value]:
            if isinstance(options, dict):
                yield normalize(name), options


def foreign_indexes(project: Project, inputs: set[Path]) -> list[dict[str, Any]]:
    """The indexes of Poetry and PDM, whose rules the builder does not implement.

    Each has a `url`, an `origin`, and patterns for the packages that are `included` and `excluded`. As in PDM, a package
    comes from the indexes that include it or, if there are none, from those that do not exclude it.
    """
    found = []
    for document in project.documents:
        poetry = document.table("tool", "poetry")
        found += [_poetry_index(entry, poetry) for entry in poetry.tables("source")]
        found += [_pdm_index(entry, "[[tool.pdm.source]]") for entry in document.table("tool", "pdm").tables("source")]
        if local := read_document(document.path.with_name("pdm.toml"), inputs):
            tables = [local.table("pypi"), *(local.table("pypi", name) for name in local.table("pypi").values)]
            found += [_pdm_index(entry, "[pypi]") for entry in tables]
    return [index for index in found if index["url"]]


def _poetry_index(entry: Document, poetry: Document) -> dict[str, Any]:
    source = entry.get("name", str, "").lower()
    groups = [poetry, *(poetry.table("group", name) for name in poetry.table("group").values)]
    dependencies = [dependency for group in groups for dependency in _poetry_dependencies(group)]
    return {
        "url": entry.get("url", str, PYPI if source == "pypi" else None),
        "origin": f"[[tool.poetry.source]] in {entry.path}",
        "included": [name for name, it in dependencies if "source" in it and str(it["source"]).lower() == source],
        "excluded": ["*"] if entry.get("priority", str) == "explicit" else [],
    }


def _pdm_index(entry: Document, key: str) -> dict[str, Any]:
    return {
        "url": entry.get("url", str),
        "origin": f"{key} in {entry.path}",
        "included": entry.items("include_packages", str),
        "excluded": entry.items("exclude_packages", str),
    }


def locked_packages(path: Path) -> dict[str, list[dict[str, Any]]]:
    """For each package in a lock file, its entries. Each has an `error`, or a `version`, an `index` and `files`."""
    lock = read_document(path, set())
    if lock is None or lock.get("version", int) != LOCK_VERSION:
        raise BuildError(f"cannot read {path}: only version {LOCK_VERSION} of the format is supported")
    found: dict[str, list[dict[str, Any]]] = {}
    for package in lock.tables("package"):
        entries = found.setdefault(normalize(package.get("name", str, "")), [])
        registry = package.table("source").get("registry", str)
        if registry is None:
            entries.append({"error": f"{path} takes it from a path, URL or repository; {EXPORT}"})
            continue
        url = absolute_url(registry, path.parent, str(path))
        files = [it for it in (package.table("sdist"), *package.tables("wheels")) if it.values]
        entries.append(
            {
                "version": package.get("version", str, ""),
                "index": Index(url, str(path), "project", is_flat=url.startswith("file:"))._asdict(),
                "files": {_file_name(file): file.get("hash", str) for file in files},
            }
        )
    return found


def _file_name(file: Document) -> str:
    location = file.get("url", str, "").partition("#")[0].partition("?")[0] or file.get("path", str, "")
    return urllib.parse.unquote(posixpath.basename(location))
