"""Connecting to a cluster, and describing it. Inside a function, nothing here imports the HTTP client."""

from __future__ import annotations

import os

from . import _session
from ._scheduling import parse_amounts
from .errors import InvalidArgumentError, NotSupportedError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Any, TypedDict

    from typing_extensions import Self, Unpack

    from ._tasks.protocol import DeclaredResource

    class InitOptions(TypedDict, total=False):
        """The keyword arguments of `init`."""

        token: str | None
        ca: str | os.PathLike[str] | None
        data_dir: str | os.PathLike[str] | None
        user: str | None
        temporary: bool | None
        num_cpus: int | None
        num_gpus: int | None
        resources: Mapping[str, float] | None
        max_in_flight: int | None
        log_to_driver: bool
        keep_copies: bool
        runtime_env: Mapping[str, Any] | None
        ignore_reinit_error: bool
        include_dashboard: object
        logging_level: object
        configure_logging: object
        namespace: str | None
        object_store_memory: object


_OPTIONS = (
    "token", "ca", "data_dir", "user", "temporary", "num_cpus", "max_in_flight", "log_to_driver", "runtime_env",
    "keep_copies", "namespace", "num_gpus", "resources", "ignore_reinit_error",
)  # fmt: skip
# These configure parts of Ray that have no counterpart here.
_IGNORED_OPTIONS = ("include_dashboard", "logging_level", "configure_logging", "object_store_memory")


class Session:
    """The result of `init`. As a context manager, it calls `shutdown` at the end.

    Attributes:
        url: The address of a node, which also serves the web UI. None inside a function.
        user: The user whose functions, state and files are used. None inside a function.
    """

    def __init__(self, url: str | None, user: str | None) -> None:
        self.url = url
        self.user = user

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        shutdown()

    def __repr__(self) -> str:
        return f"Session(url={self.url!r}, user={self.user!r})"


def init(address: str | None = None, **options: Unpack[InitOptions]) -> Session:
    """Connects to a cluster. The first use of the cluster does so implicitly.

    Without arguments, it uses the cluster that the `faasm` command would. If none is configured and
    no local cluster is running, it starts a temporary node that exits with this process. Repeating
    the call has no effect, nor has calling it inside a function.

    Args:
        address: The URL of any node, or a name from `faasm use`. `"auto"` means `temporary=False`.
        token: A token, or a file that contains one.
        ca: The cluster's CA certificate.
        data_dir: The directory of a local cluster.
        user: For an admin, the user to act as; by default the token's.
        temporary: True always starts a temporary node, and False never does.
        num_cpus: The cores of a temporary node. As in Ray, they may exceed the machine's.
        num_gpus: Only 0, because functions have no access to GPUs.
        resources: Amounts of named resources, such as `{"db": 4}`, which this driver's tasks and actors share.
        max_in_flight: The most calls in flight on each node, 1,900 by default. Others are queued.
        log_to_driver: Whether to print the logs of calls, as is the default.
        keep_copies: Whether to copy large values to this machine's disk, so that they outlive the cluster.
        runtime_env: The `pip`, `env_vars` and `working_dir` of tasks.
        namespace: The default namespace of named actors. Without one, the driver has its own.
        ignore_reinit_error: Keep an existing connection that has other arguments, instead of raising.

    Raises:
        UnavailableError: The cluster is not reachable, or a temporary node could not be started.
        PermissionDeniedError: The token is missing or invalid.
    """
    for name in options:
        if name not in _OPTIONS and name not in _IGNORED_OPTIONS:
            raise TypeError(f"init() got an unexpected keyword argument {name!r}")
    if gpus := options.get("num_gpus"):
        raise NotSupportedError(f"num_gpus={gpus!r}: functions have no access to GPUs")
    if _session.INSIDE:
        return Session(None, None)
    from pathlib import Path

    from ._driver import Settings, connect
    from ._http.config import Selection

    temporary, ca, data_dir = options.get("temporary"), options.get("ca"), options.get("data_dir")
    if address == "auto":
        address, temporary = None, False
    if sum(map(bool, (address, data_dir, temporary))) > 1:
        raise InvalidArgumentError("only one of address, data_dir and temporary=True can be given")
    cores, max_in_flight = options.get("num_cpus"), options.get("max_in_flight")
    if any(count is not None and (not isinstance(count, int) or count < 1) for count in (cores, max_in_flight)):
        raise InvalidArgumentError("num_cpus and max_in_flight must be integers of at least 1")
    selection = Selection(
        address.strip() if address else None,
        Path(data_dir).expanduser() if data_dir else None,
        options.get("token"),
        Path(ca).expanduser() if ca else None,
    )
    settings = Settings(
        selection=selection,
        user=options.get("user"),
        temporary=temporary,
        cores=cores,
        max_in_flight=max_in_flight,
        log_to_driver=options.get("log_to_driver", True),
        keep_copies=options.get("keep_copies", True),
        namespace=str(options.get("namespace") or ""),
        runtime_env=dict(options.get("runtime_env") or {}),
        resources=parse_amounts(options.get("resources")),
    )
    backend = connect(settings, options.get("ignore_reinit_error", False))
    return Session((backend.cluster.choose() or backend.cluster.nodes[0]).url, backend.user)


def is_initialized() -> bool:
    """Returns whether this process is connected, as a function always is."""
    if _session.INSIDE:
        return True
    from ._driver import is_connected

    return is_connected()


def shutdown() -> None:
    """Cancels this process's calls, disconnects, and stops a temporary node. It also runs at exit."""
    if not _session.INSIDE:
        from . import _driver

        _driver.shutdown()


def nodes() -> list[dict[str, Any]]:
    """Describes the nodes, with the keys of `ray.nodes()` that apply.

    Each has `NodeID`, `Alive`, `Draining`, `Address`, `Resources` and `Available`. The last two are
    dictionaries with `CPU` in cores and `memory` in bytes, and are empty for a node that is down.
    `Resources` also has the named resources of the node.
    """
    if _session.INSIDE:
        raise NotSupportedError("a function cannot list the nodes; ask on the driver, and pass the result")
    from ._driver import connect

    return [_describe(node) for node in connect().request("GET", "/v1/nodes/usage").json()["nodes"]]


def cluster_resources() -> dict[str, float]:
    """Returns the `CPU` cores and the `memory` in bytes of all nodes that are up, and the named resources."""
    total = _total("Resources")
    return {**total, **{name: resource.capacity / 1000 for name, resource in _declared_resources().items()}}


def available_resources() -> dict[str, float]:
    """Returns the part of `cluster_resources()` that is not in use."""
    available = _total("Available")
    if declared := _declared_resources():
        from ._tasks.submission.resources import read_amounts_in_use

        keys = {resource.holders_key for resource in declared.values()}
        used = {key: read_amounts_in_use(_session.backend(), key) for key in keys}
        for name, resource in declared.items():
            available[name] = max(0, resource.capacity - used[resource.holders_key][name]) / 1000
    return available


def _declared_resources() -> Mapping[str, DeclaredResource]:
    from ._driver import connect

    backend = connect()
    backend.refresh_capacity()
    if not (backend.own_resources or backend.capacity().named_resources):
        return {}
    from ._tasks.current import runner

    return runner().target.declared_resources()


def _describe(node: dict[str, Any]) -> dict[str, Any]:
    total, available = {}, {}
    if usage := node.get("usage"):
        total = {"CPU": float(usage["cores"]), "memory": float(usage["memory_total"])}
        used = {"CPU": usage["running"], "memory": usage["memory_used"]}
        if resources := node.get("resources"):
            total = {"CPU": float(resources["cores"]), "memory": float(resources["memory"])}
            used = {"CPU": resources["cores_used"], "memory": resources["memory_used"]}
        available = {name: max(0.0, total[name] - used[name]) for name in total}
        total.update(node.get("named_resources", {}))
    return {
        "NodeID": node["node"],
        "Alive": bool(usage),
        "Draining": node["draining"],
        "Address": node["http"],
        "Resources": total,
        "Available": available,
    }


def _total(key: str) -> dict[str, float]:
    resources = [node[key] for node in nodes()]
    return {name: sum(node.get(name, 0.0) for node in resources) for name in ("CPU", "memory")}
