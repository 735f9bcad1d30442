"""Runs pip as if on the function's interpreter. This is a script for the system's Python, which has TLS.

usage: installer.py PIP_DIRECTORY VERSIONS REPORT PIP_ARGUMENT...

pip has no options for the markers of another platform, or for packages that the runtime provides, so this script
replaces a few of its internal functions. That is safe because `run_pip.py` pins pip's version. VERSIONS is a
JSON object with the versions of Python and of the runtime's packages. The resolved packages are written to REPORT as
JSON before any of them is built.
"""

import importlib
import json
import os
import sys
from collections.abc import Iterator
from typing import Any

# Never installed from the index: the SDK and the runtime have them.
PROVIDED = frozenset({"faasm", "pyfaasm", "numpy", "mpi4py"})
# Wheels with native code are accepted too, because the builder removes that code if it is optional. That spares a build
# from source, also for a release that predates Python 3.13. The architecture is fixed, so that all machines agree.
LINUX_PLATFORMS = [
    *(f"manylinux_2_{minor}_x86_64" for minor in range(45, 4, -1)),
    *(f"{name}_x86_64" for name in ("manylinux2014", "manylinux2010", "manylinux1", "linux")),
]


def pip_module(name: str) -> Any:
    """Imports a module of pip."""
    return importlib.import_module(f"pip.{name}")


def target_runtime(version: str) -> None:
    """Makes markers and wheel tags those of the function's interpreter."""
    pip_module("_vendor.packaging.markers")._cached_default_environment().update(
        implementation_name="cpython",
        implementation_version=version,
        os_name="posix",
        platform_machine="wasm32",
        platform_python_implementation="CPython",
        platform_release="",
        platform_system="wasi",
        platform_version="",
        python_full_version=version,
        python_version=version.rpartition(".")[0],
        sys_platform="wasi",
    )
    tags, newest = pip_module("_vendor.packaging.tags"), int(version.split(".")[1])
    supported = list(tags.compatible_tags((3, newest), f"cp3{newest}", ["any"]))
    for minor in range(newest, 5, -1):
        supported += tags.cpython_tags((3, minor), [f"cp3{minor}", f"cp3{minor}m"], LINUX_PLATFORMS)
    supported += tags.compatible_tags((3, newest), None, LINUX_PLATFORMS)
    supported = list(dict.fromkeys(supported))
    pip_module("_internal.utils.compatibility_tags").get_supported = lambda *_, **__: list(supported)
    # This check forbids source distributions for another platform, but those without native code work anywhere.
    pip_module("_internal.cli.cmdoptions").check_dist_restriction = lambda *_, **__: None


class ResolutionRecorder:
    """Hides the provided packages from pip's resolver, and reports what it reads and resolves."""

    def __init__(self, versions: dict[str, str], report: str) -> None:
        self._versions, self._report = versions, report
        self._files: list[str] = []
        # The requirements for provided packages, by the candidate that has them; None stands for the project.
        self._hidden: dict[Any, list[Any]] = {None: []}

    def install(self) -> None:
        """Replaces pip's functions."""
        files = pip_module("_internal.req.req_file")
        provider = pip_module("_internal.resolution.resolvelib.provider").PipProvider
        resolver = pip_module("_internal.resolution.resolvelib.resolver").Resolver
        decode, get_dependencies, resolve = files._decode_req_file, provider.get_dependencies, resolver.resolve

        def decode_file(data: bytes, path: str) -> Any:
            self._files.append(os.path.abspath(path))
            try:
                return decode(data, path)
            except UnicodeDecodeError:
                return data.decode(errors="replace")

        def visible_dependencies(this: Any, candidate: Any) -> Iterator[Any]:
            hidden = self._hidden[candidate] = []
            for requirement in get_dependencies(this, candidate):
                if requirement.project_name not in PROVIDED:
                    yield requirement
                elif named := requirement.get_candidate_lookup()[1]:
                    hidden.append(named.req)

        def resolve_and_report(this: Any, roots: list[Any], check_supported_wheels: bool) -> Any:
            result = resolve(this, [root for root in roots if self._keep_root(root)], check_supported_wheels)
            self._write_report(this._result)
            return result

        files._decode_req_file = decode_file
        provider.get_dependencies = visible_dependencies
        resolver.resolve = resolve_and_report

    def _keep_root(self, root: Any) -> bool:
        # An editable install would refer to a directory on this machine.
        root.editable = False
        if (root.name or "").lower() not in PROVIDED:
            return True
        if not root.constraint and root.match_markers():
            self._hidden[None].append(root.req)
        return False

    def _write_report(self, result: Any) -> None:
        # A breadth-first search finds the shortest chain of requirements that leads to each package.
        chains: dict[str | None, list[str]] = {None: []}
        pending: list[str | None] = [None]
        for parent in pending:
            for child in sorted(set(result.graph.iter_children(parent)).difference(chains)):
                chains[child] = list(dict.fromkeys([*chains[parent], result.mapping[child].project_name]))
                pending.append(child)
        packages: dict[str, Any] = {}
        provided: list[tuple[Any, list[str]]] = [(requirement, []) for requirement in self._hidden[None]]
        for key in pending[1:]:
            candidate = result.mapping[key]
            provided += [(requirement, chains[key]) for requirement in self._hidden.get(candidate, [])]
            link = candidate.source_link
            path = link.file_path if link and link.is_file else None
            packages.setdefault(candidate.project_name, {"chain": chains[key][:-1], "path": path})
        report = {
            "files": self._files,
            "packages": packages,
            "provided": [self._describe(requirement, chain) for requirement, chain in provided],
        }
        with open(self._report, "w", encoding="utf-8") as file:
            json.dump(report, file)

    def _describe(self, requirement: Any, chain: list[str]) -> dict[str, Any]:
        name = requirement.name.lower()
        conflicts = name in self._versions and not requirement.specifier.contains(self._versions[name])
        return {"name": name, "specifier": str(requirement.specifier), "chain": chain, "conflicts": conflicts}


def main() -> int:
    """Runs pip and returns its exit code."""
    directory, versions_json, report, *arguments = sys.argv[1:]
    versions = json.loads(versions_json)
    sys.path[0] = directory
    target_runtime(versions["python"])
    ResolutionRecorder(versions, report).install()
    return int(pip_module("_internal.cli.main").main([*arguments, "--python-version", versions["python"]]))


if __name__ == "__main__":
    sys.exit(main())
