"""Tasks: Python functions that a driver, or another task, runs in the cluster.

- `remote_function`, `mapping`, `executor`, `actors` and `refs` are the public API.
- `runner`, `current`, `target` and `protocol` submit tasks; `worker` and `output` run them.
- `encoder`, `parcels`, `reducers` and `store` serialize values.
- `functions`, `classes`, `source` and `captures` send functions and classes by value.
- `deployer`, `project`, `modules` and `distributions` deploy what tasks import, and `sessions` deletes it.
- `loaded_code` finds the source that the driver loaded.
- `overrides` and `module_syntax` send the module variables that the driver has changed.
"""

from .actors import kill
from .current import put
from .errors import DeploymentError, RemoteError, SerializationError
from .executor import Executor
from .refs import GetTimeoutError, ObjectRef, as_completed, cancel, get, wait
from .remote_function import RemoteFunction, function, remote

__all__ = [
    "DeploymentError",
    "Executor",
    "GetTimeoutError",
    "ObjectRef",
    "RemoteError",
    "RemoteFunction",
    "SerializationError",
    "as_completed",
    "cancel",
    "function",
    "get",
    "kill",
    "put",
    "remote",
    "wait",
]
