"""Gives every call fresh states for the `random.Random` objects that the operating system seeded.

A generator that the program seeded itself continues its sequence, as it would without a snapshot.
The launcher renews the generators of OpenSSL and SQLite, and numpy renews its own.
"""

from __future__ import annotations

import _random
from _weakref import ref

import _faasm

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# A generator ends with the Mersenne Twister's words, and any nonzero contents are a valid state.
_STATE_BYTES = 624 * 4

_Base: Any = _random.Random
_originals = {name: getattr(_Base, name) for name in ("seed", "getstate", "setstate")}
_unseeded: dict[int, ref[Any]] = {}
# The hashes of states that were read from those generators. Copying or restoring such a state is not seeding.
_unseeded_states: set[int] = set()
# The launcher writes to these generators, so they must never be freed.
_renewed: list[object] = []


def _mark(generator: object, is_unseeded: bool) -> None:
    if is_unseeded and type(generator).__weakrefoffset__:
        _unseeded[id(generator)] = ref(generator)
    else:
        _unseeded.pop(id(generator), None)


def _seed(generator: object, seed: object = None, /) -> None:
    _originals["seed"](generator, seed)
    _mark(generator, seed is None)


def _getstate(generator: object, /) -> object:
    state = _originals["getstate"](generator)
    if id(generator) in _unseeded:
        _unseeded_states.add(hash(state))
    return state


def _setstate(generator: object, state: object, /) -> None:
    _originals["setstate"](generator, state)
    _mark(generator, hash(state) in _unseeded_states)


def start_tracking() -> None:
    """Starts to record how each generator is seeded. This must precede the import of `random`."""
    _Base.seed, _Base.getstate, _Base.setstate = _seed, _getstate, _setstate


def renew_in_calls() -> None:
    """Stops recording, and has the launcher overwrite the unseeded generators at the start of each call."""
    for name, method in _originals.items():
        setattr(_Base, name, method)
    index_bytes = 4
    assert _Base.__basicsize__ == object.__basicsize__ + index_bytes + _STATE_BYTES, "unknown layout of _random.Random"
    for reference in _unseeded.values():
        generator = reference()
        if generator is None:
            continue
        # `gauss` keeps the second value of each pair that it generates.
        if hasattr(generator, "gauss_next"):
            generator.gauss_next = None
        _renewed.append(generator)
        _faasm.randomize_on_restore(id(generator) + _Base.__basicsize__ - _STATE_BYTES, _STATE_BYTES)
    _unseeded.clear()
    _unseeded_states.clear()
