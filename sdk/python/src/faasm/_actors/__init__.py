"""Ray's actor classes, on the cluster's actors.

Each driver has its own function for each variant of its classes, and each instance is one actor of that function.

- The caller: `classes` creates actors with their `options` and `names`. `handles` calls their methods through a
  `mailbox`, which keeps each `method_call` in order. `protocol` has the messages, and `errors` the ways in which they
  fail. `staleness` warns about changed variables.
- The actor: `server` is its function's entry. It runs the methods of a `resident`, one at a time or in an
  `event_loop`, and `context` describes that to them. `alarms` wakes it, and `waking` runs its hook.
  `saving` and `own_modules` carry it to new code, in `records`. `delegation` passes a call with its own upload options
  to a task.
- Edited classes: `code_digest` notices them, and `upgrades` and `replacement` move an actor to one.
- Incomplete futures: `early_calls` has those inside arguments, and `late_results` those inside results.

`_tasks.printing.console` brings what actors print to the driver, and `_tasks.session.actor_cleanup` deletes them with
its session.
"""

from .classes import ActorClass, get_actor, kill
from .context import exit_actor, get_runtime_context
from .handles import ActorHandle, ActorMethod
from .options import method
from .upgrades import upgrade

ActorProxy = ActorHandle

__all__ = [
    "ActorClass",
    "ActorHandle",
    "ActorMethod",
    "ActorProxy",
    "exit_actor",
    "get_actor",
    "get_runtime_context",
    "kill",
    "method",
    "upgrade",
]
