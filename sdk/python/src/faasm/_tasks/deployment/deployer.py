"""Deploys the functions that run a driver's tasks.

An *environment* is the set of modules that the driver's tasks have needed so far. It has one
function for each variant in use, named by the hashes of both. Task definitions travel with the
calls, so editing a script usually deploys nothing. The snapshot caches those that were in use at
the upload, and others once the tasks have spent as long on loading them as a deployment takes.

A snapshot holds whatever the user's modules read during their import, so a driver never uses another
driver's snapshot of them. It uploads the function again, which compiles nothing.

The function of an actor class belongs to one driver, and each environment uploads a version of it.
"""

from __future__ import annotations

import contextlib
import functools
import re
import sys
import tempfile
import threading
import warnings
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...errors import FaasmError, NotFoundError
from ..errors import DeploymentError
from ..inheritance.variables import ModuleVariables
from ..options import Variant, parse_variant, variant_id
from ..printing import progress
from ..protocol import DeclaredResource, Deployment
from ..serialization.dependencies import COMMON_MODULES, THREADS, Dependencies, declared_variants, packages_of
from ..session.actor_cleanup import actor_function
from ..session.sessions import Session
from ..submission.admission import Limits
from ..submission.resources import CLUSTER_HOLDERS, SESSION_HOLDERS
from .distributions import name_of
from .modules import Modules, modules_of_main, standard_modules_of_main
from .project import Extent, Project

if TYPE_CHECKING:
    from ..._backend import InterruptibleCall
    from ..._call import CallOptions
    from ..._driver_files.server import FileServer
    from ..printing.console import ConsoleReader
    from ..store import Store
    from ..values import Definition

# A definition is moved into the snapshot after this many loads that took this long in total.
_PRELOAD_AFTER_LOADS = 3
_PRELOAD_AFTER_SECONDS = 2.0
_MAX_PRELOADED = 4
# Tasks that start early poll, which costs CPU time.
_MIN_EARLY, _EARLY_PER_CORE = 32, 8
# They may take this part of the calls on one node, and of the cluster's memory.
_EARLY_DIVISOR = 4
# The steps of a build, as opposed to its warnings and to what the modules printed during their import.
_PROGRESS_LINE = re.compile(r"^faasm: (installing|building|built|linking|.*\(\d+ s\)$).*\n", re.MULTILINE)


class _Environment:
    """A project, the dependencies that it provides, and those of its functions that exist."""

    def __init__(
        self, project: Project, dependencies: Dependencies, definitions: list[Definition], defaults: Variant
    ) -> None:
        self.project = project
        self.dependencies = dependencies
        self.definitions = definitions
        self.deployments: dict[Variant, Deployment] = {}
        self._specs = [(name, _spec(name)) for name in project.modules.project]
        records = project.modules.loaded()
        self.variables = ModuleVariables(records, defaults) if records else None

    def is_reloaded(self) -> bool:
        """Tells whether one of the user's modules has since been imported, or reloaded as is common in notebooks."""
        return bool(self._specs) and any(_spec(name) is not spec for name, spec in self._specs)


def _spec(name: str) -> object:
    return getattr(sys.modules.get(name), "__spec__", None)


@functools.lru_cache(maxsize=1)  # Every submission needs them three times.
def _limits(cores: int, node_cores: int, memory: int, max_calls: int) -> Limits:
    most = max_calls // _EARLY_DIVISOR
    early = min(max(_MIN_EARLY, _EARLY_PER_CORE * cores), most)
    return Limits(cores, early, memory // _EARLY_DIVISOR, most, node_cores, memory)


def _reasons_in(error: str, modules: Modules) -> str:
    """Returns a line for each package that an error names, which says why tasks need it."""
    words = {name_of(word) for word in re.findall(r"[\w-]+", error)}
    reasons = sorted(modules.reasons().items())
    return "".join(f"\n{name} is needed because {reason}." for name, reason in reasons if name_of(name) in words)


class Deployer:
    """The `Target` of a driver."""

    def __init__(self, backend: Any, file_server: FileServer | None) -> None:
        # Returns the tasks in flight, whose functions must not be collected.
        self.running: Callable[[], Iterable[Any]] = list
        self.recent: Callable[[Dependencies], list[Definition]] = lambda dependencies: []
        self._backend = backend
        self._defaults = parse_variant({"runtime_env": getattr(backend, "runtime_env", None)})
        self._session = Session(backend)
        self.has_driver = True
        self.console: ConsoleReader | None = self._session.console
        # A driver that has connected before an upgrade was finalized goes on emulating actors.
        self._has_actors: bool = backend.has_actors()
        self._has_tried_numpy = False
        self._largest_extent = Extent.ON_DEMAND
        # The projects in which actors may run their tasks.
        self._retained: set[str] = set()
        self._lock = threading.RLock()
        self._current: _Environment | None = None
        self._variants: set[Variant] = set()
        self._file_server = file_server
        # For each project: whether this driver needs a name of its own.
        self._is_private: dict[str, bool] = {}

    def module_variables(self) -> ModuleVariables | None:
        """Returns the variables of the user's deployed modules, if there are any."""
        return self._current.variables if self._current else None

    def has_actors(self) -> bool:
        return self._has_actors

    def packages(self) -> frozenset[str]:
        assert self._current is not None, "a deployment should have been prepared"
        modules = self._current.project.modules
        return packages_of([*self._current.dependencies, *modules.project, *modules.preloaded])

    def retain(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        deployment = self.prepare(variant, dependencies)
        self._retained.add(deployment.project)
        return deployment

    def keep_deployments_for(self, function: str, key: str) -> None:
        """Keeps the retained functions for as long as an actor exists, which may be another session's."""
        self._session.add_upgraded_actor(function, key)

    def upload_as(self, function: str, variant: Variant, dependencies: Dependencies) -> None:
        """Makes the modules of this driver the current version of an actor's function."""
        with self._lock:
            self.prepare(variant, dependencies)
            assert self._current is not None, "a deployment should have been prepared"
            if function != actor_function(self._session.store.prefix, variant):
                self._deploy(self._current.project, variant, is_quiet=False, function=function)

    def store(self) -> Store:
        return self._session.store

    def declared_resources(self) -> dict[str, DeclaredResource]:
        """The driver's own replace those of the nodes."""
        on_nodes = self._backend.capacity().named_resources
        if not on_nodes and not self._backend.own_resources:
            return {}
        declared = {name: DeclaredResource(CLUSTER_HOLDERS, it.amount) for name, it in on_nodes.items()}
        for name, amount in self._backend.own_resources.items():
            declared[name] = DeclaredResource(self._session.store.prefix + SESSION_HOLDERS, amount)
        return declared

    def limits(self) -> Limits:
        capacity = self._backend.capacity()
        return _limits(capacity.cores, capacity.node_cores, capacity.memory, self._backend.max_calls)

    def prepare(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        current = self._current
        if current is not None and dependencies <= current.dependencies and not current.is_reloaded():
            deployment = current.deployments.get(variant)
            if deployment is not None:
                return deployment
        with self._lock:
            current = self._current
            definitions = current.definitions if current else []
            # Arrays are likely arguments, and a live actor cannot always move to the interpreter with numpy.
            if variant.actor and not self._has_tried_numpy and "numpy" in modules_of_main():
                self._has_tried_numpy = True
                with contextlib.suppress(DeploymentError):  # That interpreter may not be installed.
                    return self._extend(dependencies | {variant, "numpy"}, definitions).deployments[variant]
            return self._extend(dependencies | {variant}, definitions).deployments[variant]

    def start(self, deployment: Deployment, data: bytes, options: CallOptions, events: Any) -> InterruptibleCall:
        call: InterruptibleCall = self._backend.start(deployment.function, data, options, events.on_done, events.on_log)
        return call

    def forget(self, deployment: Deployment) -> bool:
        current = self._current
        if current is not None:
            current.deployments = {
                variant: other for variant, other in current.deployments.items() if other.project != deployment.project
            }
        return True

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        count, total = definition.load_times
        definition.load_times = count + 1, total + seconds
        if count + 1 < _PRELOAD_AFTER_LOADS or total + seconds < _PRELOAD_AFTER_SECONDS:
            return
        definition.load_times = 0, float("-inf")
        if may_block:
            self._preload(definition, variant)
        else:
            threading.Thread(
                target=self._preload, args=(definition, variant), name="faasm-preload", daemon=True
            ).start()

    def _preload(self, definition: Definition, variant: Variant) -> None:
        # This is only an optimization. If it fails, tasks go on loading the definition themselves.
        with self._lock, contextlib.suppress(FaasmError):
            current = self._current
            if current is not None and all(other.digest != definition.digest for other in current.definitions):
                variants: Dependencies = {variant, *(task.options.variant for task in self.running())}
                self._extend(variants, [*current.definitions, definition][-_MAX_PRELOADED:], is_quiet=True)

    def _extend(
        self, dependencies: Dependencies, definitions: list[Definition], is_quiet: bool = False
    ) -> _Environment:
        """Makes an environment current that provides these dependencies too."""
        current = self._current
        provided = current.dependencies if current else {*COMMON_MODULES, *standard_modules_of_main()}
        all_dependencies = dependencies | provided
        names = {entry for entry in all_dependencies if isinstance(entry, str)}
        modules = Modules.resolve(names - {THREADS} - COMMON_MODULES)
        variants = {entry for entry in dependencies if isinstance(entry, Variant)}
        variants.update(
            *(declared_variants.get(name, ()) for name in {*modules.project, *dependencies} if isinstance(name, str))
        )
        all_variants = variants | self._variants
        project = Project(modules, THREADS in names, definitions, self._defaults, all_variants)
        project.extra_definitions = self.recent(all_dependencies)
        environment = _Environment(project, set(names), definitions, self._defaults)
        in_use = {task.request.deployment.project for task in self.running()} | self._retained
        in_use |= {current.project.name} if current else set()
        self._claim(project, in_use)
        if current is not None and current.project.name == project.name and not current.is_reloaded():
            environment.deployments = dict(current.deployments)
        is_changed = False
        for variant in variants - environment.deployments.keys():
            is_changed |= self._deploy(project, variant, is_quiet)
            environment.deployments[variant] = Deployment(self._session.store.prefix, project.name, variant_id(variant))
        environment.dependencies.update(environment.deployments)
        self._current, self._variants = environment, all_variants
        if is_changed or current is None:
            try:
                self._session.collect()
            except FaasmError as error:
                warnings.warn(f"could not delete unused task functions and objects: {error}", stacklevel=1)
        return environment

    def _claim(self, project: Project, in_use: set[str]) -> None:
        """Leases the project's name, or another one if replacing its functions would affect a running driver."""
        session = self._session
        if project.name not in self._is_private:
            # Of two drivers that start together, at least one sees the other's lease.
            session.hold({project.name, *in_use})
            self._is_private[project.name] = self._is_specific(project) and session.is_held_by_another(project.name)
        if self._is_private[project.name]:
            project.make_private(session.store.prefix)
        session.hold({project.name, *in_use})

    def _is_specific(self, project: Project) -> bool:
        """Tells whether a snapshot is valid only for the driver that took it."""
        return bool(project.modules.project) or self._file_server is not None

    def _deploy(self, project: Project, variant: Variant, is_quiet: bool, function: str | None = None) -> bool:
        """Uploads a function unless a usable one exists. Returns whether it did."""
        if variant.actor and not self._has_actors:
            variant = variant._replace(actor=None)
        name = f"{self._backend.user}/{project.name}-{variant_id(variant)}"
        if function is not None:
            name = f"{self._backend.user}/{function}"
        elif variant.actor:
            function = actor_function(self._session.store.prefix, variant)
            name = f"{self._backend.user}/{function}"
            self._retained.add(project.name)
            self._session.add_actor_function(function)
        elif not self._is_specific(project):
            with contextlib.suppress(NotFoundError):
                self._backend.request("GET", f"/v1/functions/{name}")
                return False
        if not is_quiet:
            progress.show("Deploying the tasks' modules...")
        try:
            error = self._upload_largest(name, project, variant)
        finally:
            progress.erase()
        if error and variant.actor and "_faasm_turn" in error:  # The interpreter predates actors.
            self._has_actors = False
            return self._deploy(project, variant, is_quiet)
        if error:
            raise DeploymentError(f"cannot deploy the task: {error}{_reasons_in(error, project.modules)}")
        return True

    def _upload_largest(self, name: str, project: Project, variant: Variant) -> str | None:
        """Leaves out the packages that may never be imported, if the upload fails with them. Returns the last error."""
        error = None
        for extent in project.extents(variant, self._largest_extent):
            error = self._upload(name, project, variant, extent)
            if error and "FAASM_EQUOTA" in error:
                self._session.collect(spare_functions=0)
                error = self._upload(name, project, variant, extent)
            if not error:
                # The extras would probably fail again.
                self._largest_extent = max(extent, Extent.OPTIONAL)
                break
        return error

    def _upload(self, name: str, project: Project, variant: Variant, extent: Extent) -> str | None:
        """Returns the command's error, if it failed."""
        with tempfile.TemporaryDirectory(prefix="faasm-tasks-") as directory:
            project.write(Path(directory), variant, extent, self._file_server)
            done = self._backend.command(["--json", "upload", name, directory], progress.note)
        messages: str = done.stderr.decode("utf-8", "replace")
        if done.returncode:
            before, _, error = messages.partition("faasm: error: ")
            return (_PROGRESS_LINE.sub("", before) + error).strip() or f"faasm exited with status {done.returncode}"
        for line in messages.splitlines():
            if line.startswith("faasm: warning: ") and "faasm actors upgrade" not in line:
                warnings.warn(line.removeprefix("faasm: warning: "), RuntimeWarning, stacklevel=1)
        return None
