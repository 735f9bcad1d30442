"""Tasks: Python functions that a driver, or another task, runs in the cluster.

remote_function, mapping, executor, refs  the public API
runner, current, target, protocol     submitting tasks, and their messages
worker, output                        running a task inside a function
encoder, parcels, store               values
functions, classes, source, captures  functions and classes by value
deployer, environment, distributions  the functions that run tasks, on the driver
sessions                              garbage collection
"""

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
    "put",
    "remote",
    "wait",
]
