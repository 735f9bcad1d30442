"""Functions, state and files of a faasm cluster, with the same API inside a function and outside.

    import faasm

    @faasm.function
    def square(x: int) -> int:
        return x * x

    print(faasm.get(square.remote(7)))
    print(faasm.invoke("hello", b"world").output)    # an uploaded function, in any language
    faasm.state.set("greeting", b"hello")
    faasm.files.upload("data", "/data")

Importing this package is cheap: tasks, futures and the HTTP client are loaded on first use.
"""

from . import _session, actor, errors, files, state
from ._call import CallResult
from ._cluster import Session, available_resources, cluster_resources, init, is_initialized, nodes, shutdown
from ._invoke import in_function, invoke, invoke_async, read_input, write_output
from ._snapshot import after_restore, is_taking_snapshot
from .errors import FaasmError
from .state import lock

__version__ = "0.5.0"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from . import exceptions, util
    from ._actors import get_actor, get_runtime_context, kill, method
    from ._future import Future
    from ._tasks import (
        DeploymentError,
        Executor,
        ObjectRef,
        ObjectRefGenerator,
        RemoteError,
        RemoteFunction,
        SerializationError,
        as_completed,
        cancel,
        function,
        get,
        put,
        remote,
        wait,
    )

__all__ = [
    "CallResult",
    "DeploymentError",
    "Executor",
    "FaasmError",
    "Future",
    "ObjectRef",
    "ObjectRefGenerator",
    "RemoteError",
    "RemoteFunction",
    "SerializationError",
    "Session",
    "actor",
    "after_restore",
    "as_completed",
    "available_resources",
    "cancel",
    "cluster_resources",
    "errors",
    "exceptions",
    "files",
    "function",
    "get",
    "get_actor",
    "get_runtime_context",
    "in_function",
    "init",
    "invoke",
    "invoke_async",
    "is_initialized",
    "is_taking_snapshot",
    "kill",
    "lock",
    "method",
    "nodes",
    "put",
    "read_input",
    "remote",
    "shutdown",
    "state",
    "util",
    "wait",
    "write_output",
]

# Where the lazy names are, other than in `_tasks`.
_MODULES = {"Future": "._future", **dict.fromkeys(("get_actor", "get_runtime_context", "kill", "method"), "._actors")}

if not _session.INSIDE:
    from . import _imports

    _imports.install()

# Hidden from type checkers, which would otherwise accept any attribute.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module 'faasm' has no attribute {name!r}")
        from importlib import import_module

        if name in ("exceptions", "util"):
            return import_module(f".{name}", __name__)
        value = globals()[name] = getattr(import_module(_MODULES.get(name, "._tasks"), __name__), name)
        return value

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
