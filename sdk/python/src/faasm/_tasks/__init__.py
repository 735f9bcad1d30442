"""Tasks: Python functions that a driver, or another task, runs in the cluster.

`remote_function`, `mapping`, `executor`, `refs` and `generator` are the public API. A task takes these steps:

1. `runner.Runner.submit` builds a `protocol.Request`; `current` has the runner of this process.
2. `encoder` serializes the function and the arguments into `values`, and collects their `dependencies`.
3. A `target` provides a deployment with those. On a driver that is `deployer`, which uploads a `project`.
4. `variables` adds the `overrides` for the module variables that the driver has changed, and `environment` does
   the same for `os.environ`.
5. Once its arguments are ready and `admission` allows it, `task.Task.start` calls the deployment with the request.
6. In the cluster, `worker.main` adopts the driver's context, calls the function, and returns a `protocol.Reply`.
7. `task.Task.on_done` retries the task, or completes its `refs.ObjectRef`.

The other modules serve one step each:

- Step 2: `functions`, `classes`, `source`, `loaded_code` and `captures` send code by value; `reducers` pickles
  standard objects, and `store` keeps large values in the cluster. `copies`, `spool` and `recovery` let those
  outlive it.
- Step 3: `modules` and `distributions` find what tasks import, and `sessions` deletes unused deployments.
- Step 4: `module_syntax` and `process_inputs` find what an import has computed from other values.
- Step 5: `waits` warns about a task that cannot start.
- Step 6: `promises` and `streams` send outcomes to a running task, and its items back, through a `channel`.
  `output` forwards what a task prints, `log_files` keeps it from truncating a shared log, and
  `protocol_v1` serves the client of release 0.3.

`faasm._actors` builds on this package, which has `actor_cleanup` and `console` for it. `actors` is its fallback.
"""

from .current import put
from .errors import DeploymentError, RemoteError, SerializationError
from .executor import Executor
from .generator import ObjectRefGenerator
from .refs import GetTimeoutError, ObjectRef, as_completed, cancel, get, wait
from .remote_function import RemoteFunction, function, remote

__all__ = [
    "DeploymentError",
    "Executor",
    "GetTimeoutError",
    "ObjectRef",
    "ObjectRefGenerator",
    "RemoteError",
    "RemoteFunction",
    "SerializationError",
    "as_completed",
    "cancel",
    "function",
    "get",
    "put",
    "remote",
    "wait",
]
