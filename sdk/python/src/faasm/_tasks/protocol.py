"""The messages between a task and its caller. Both are pickled tuples.

    request: VERSION, context, num_returns, digest, function, [argument...], {name: argument}
    reply:   outcome, extras

The function, the arguments and the outcome are items, as in `parcels`; for `digest`, see
`parcels.pack_function`. `extras` is None or a
dictionary with these optional keys:

    log         what a nested task printed
    objects     the keys of the stored objects that the caller now owns
    bytecode    code tables that the task had to compile, by their sources
    load_times  the digest and duration of slow loads of definitions
"""

from __future__ import annotations

from typing import NamedTuple

# Increment this with any change to the messages, or to a function that their pickles name.
VERSION = 1
# Where a temporary node has the files from the driver's /tmp.
MIRRORED_TMP = "/.driver-tmp"
WORKER = "faasm._tasks.worker:main"


class Context(NamedTuple):
    """Where a task runs, and for whom."""

    prefix: str  # Of the session's state keys.
    environment: str  # The function's name without its variant. Empty if it is not a task deployment.
    variant: str
    origin: str  # The caller's `classes.origin`.
    is_nested: bool
    links: tuple[str, ...] = ()  # The entries of /tmp that link to `MIRRORED_TMP`.
