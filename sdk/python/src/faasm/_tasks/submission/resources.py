"""Named resources, which limit how many tasks and actors run at once.

The submitter's `admission` holds its own tasks back. To cover other submitters too, each task takes its amounts from a
counting semaphore in the state before it runs. That is a value that lists the holders, and that changes only under its
global lock. A holder that has crashed is removed by the next task that has to wait: a task counts for as long as it
holds a lock of its own, which the cluster releases with the call, and an actor for as long as it exists.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import json
import math
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ..._future import poll_until
from ..._retry import retrying
from ...errors import DeadlockError, TimedOutError
from ..printing.abandoned_calls import record_warning
from .channel import read_value

if TYPE_CHECKING:
    from ..._backend import Backend
    from ..protocol import Request, ResourceClaim

# The holders of the resources that nodes declare. Those of a driver's own are below the prefix of its session.
CLUSTER_HOLDERS, SESSION_HOLDERS = "faasm.resources", "resources"
# A waiting task looks for holders that have crashed at this interval, and says what it waits for after the second.
_CHECK_SECONDS, _WARNING_SECONDS = 1.0, 10.0


@dataclasses.dataclass
class Holder:
    """A task or an actor, with its amounts by name."""

    amounts: dict[str, int]
    # The function of an actor, whose key is then the holder's id.
    actor_function: str = ""


def decode_holders(value: bytes | None) -> dict[str, Holder]:
    """Returns the holders by their ids."""
    return {holder: Holder(**fields) for holder, fields in json.loads(value or b"{}").items()}


def _encode(holders: dict[str, Holder]) -> bytes:
    return json.dumps({name: vars(holder) for name, holder in holders.items()}).encode()


def amounts_in_use(holders: Mapping[str, Holder]) -> collections.Counter[str]:
    """Returns the sum of their amounts."""
    return sum((collections.Counter(holder.amounts) for holder in holders.values()), collections.Counter())


class _Semaphore:
    """One holder's view of one value."""

    def __init__(self, backend: Backend, key: str, claims: Sequence[ResourceClaim], holder: str) -> None:
        self._backend = backend
        self._key = key
        self._claims = claims
        self._holder = holder
        self._checked_at = -math.inf

    def acquire(self, prefix: str, actor_function: str) -> None:
        own = Holder({claim.name: claim.amount for claim in self._claims}, actor_function)

        def add(value: bytes | None) -> bytes:
            holders = decode_holders(value)
            return _encode({**holders, self._holder: own} if self._fits(holders) else holders)

        def try_acquire() -> bool:
            holders = decode_holders(read_value(self._backend, self._key))
            if not self._fits(holders):
                self._remove_dead(holders)
                return False
            return self._holder in decode_holders(retrying(lambda: self._backend.state_update(self._key, add)))

        if not poll_until(self._backend, try_acquire, _WARNING_SECONDS):
            names = ", ".join(claim.name for claim in self._claims)
            text = f"after {_WARNING_SECONDS:g} s, a task or an actor is still waiting for the resource {names}"
            record_warning(self._backend, prefix, f"{text}, which actors and waiting tasks hold too")
            poll_until(self._backend, try_acquire, None)

    def _fits(self, holders: dict[str, Holder]) -> bool:
        used = amounts_in_use({name: holder for name, holder in holders.items() if name != self._holder})
        return all(used[claim.name] + claim.amount <= claim.resource.capacity for claim in self._claims)

    def _remove_dead(self, holders: dict[str, Holder]) -> None:
        if time.monotonic() - self._checked_at >= _CHECK_SECONDS:
            if dead := [name for name, holder in holders.items() if not self._is_alive(name, holder)]:
                self.remove(dead)
            self._checked_at = time.monotonic()

    def _is_alive(self, name: str, holder: Holder) -> bool:
        backend = self._backend
        if holder.actor_function:
            return retrying(lambda: backend.actor_exists(holder.actor_function, name))
        try:
            retrying(lambda: backend.lock(_lock_key(name), True, False, 0))
        except (TimedOutError, DeadlockError):
            return True
        backend.unlock(_lock_key(name), True, False)
        return False

    def remove(self, names: Sequence[str]) -> None:
        def change(value: bytes | None) -> bytes:
            return _encode({name: holder for name, holder in decode_holders(value).items() if name not in names})

        retrying(lambda: self._backend.state_update(self._key, change))


def _lock_key(holder: str) -> str:
    return f"{CLUSTER_HOLDERS}/{holder}"


def _semaphores(backend: Backend, claims: Sequence[ResourceClaim], holder: str) -> list[_Semaphore]:
    """Returns them in a fixed order, which avoids deadlocks."""
    keys = sorted({claim.resource.holders_key for claim in claims})
    return [_Semaphore(backend, key, [it for it in claims if it.resource.holders_key == key], holder) for key in keys]


@contextlib.contextmanager
def held_by_task(backend: Backend, request: Request) -> Iterator[None]:
    """Waits for the resources, and holds them."""
    holder = os.urandom(12).hex()
    retrying(lambda: backend.lock(_lock_key(holder), False, False, None))
    with contextlib.ExitStack() as stack:
        for semaphore in _semaphores(backend, request.claims, holder):
            stack.callback(semaphore.remove, [holder])
            semaphore.acquire(request.deployment.key_prefix, actor_function="")
        yield


def acquire_for_actor(backend: Backend, request: Request, function: str, key: str) -> None:
    """Waits for the resources, unless the actor has them. It holds them until it is deleted."""
    for semaphore in _semaphores(backend, request.claims, key):
        semaphore.acquire(request.deployment.key_prefix, function)


def release_for_actor(backend: Backend, claims: Sequence[ResourceClaim], key: str) -> None:
    """Frees the resources of an actor that has died, but may still exist."""
    for semaphore in _semaphores(backend, claims, key):
        semaphore.remove([key])


def read_amounts_in_use(backend: Any, key: str) -> collections.Counter[str]:
    """On a driver, returns what the holders in a value have. That includes the tasks that have crashed lately."""
    holders = decode_holders(read_value(backend, key)).items()
    return amounts_in_use(
        {name: it for name, it in holders if not it.actor_function or backend.actor_exists(it.actor_function, name)}
    )
