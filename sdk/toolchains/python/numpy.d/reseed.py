"""Gives every call that starts from a snapshot new random numbers. Installed as `numpy.random._reseed`.

Generators that were created with a seed keep their state, as they would in a new process. The others are recognised by
the entropy of their seed sequence, which spawned sequences inherit. Assigning a state counts as seeding, unless that
state was read from a generator without a seed.
"""

import gc
import sys
from secrets import randbits
from typing import Any

import _faasm  # type: ignore[import-not-found]
import numpy as np  # type: ignore[import-not-found]
from numpy.random import bit_generator  # type: ignore[import-not-found]

MT19937_KEY_BYTES = 624 * 4

# The entropy that the system has provided while the snapshot is being taken.
_drawn: set[int] = set()
# The states that were read from generators without a seed.
_unseeded_states: set[tuple[int, ...]] = set()
# The generators to which another state was assigned, each with its seed sequence at that time.
_assigned: dict[Any, Any] = {}
# The sequences and bit generators that `_reseed` renews.
_sequences: list[Any] = []
_generators: list[Any] = []
# Keeps alive the memory that the launcher overwrites.
_randomized: list[Any] = []


def _draw(bits: int) -> int:
    entropy = randbits(bits)
    _drawn.add(entropy)
    return entropy


def _is_unseeded(sequence: Any) -> bool:
    entropy = getattr(sequence, "entropy", None)
    return isinstance(entropy, int) and entropy in _drawn


def _has_unseeded_state(generator: Any) -> bool:
    return _is_unseeded(generator.seed_seq) and _assigned.get(generator) is not generator.seed_seq


def _stream(state: dict[str, Any]) -> tuple[int, ...]:
    """Returns the part of a state that comes from the seed. A program may edit the others, such as Philox's counter."""
    parts = state["state"]
    name = next(name for name in ("key", "inc", "state") if name in parts)
    return tuple(map(int, np.asarray(parts[name], dtype=object).flat))


def record_read(generator: Any, state: dict[str, Any]) -> None:
    if _has_unseeded_state(generator):
        _unseeded_states.add(_stream(state))


def record_assignment(generator: Any, state: dict[str, Any]) -> Any:
    """Returns the seed sequence that the generator has from now on."""
    sequence = generator.seed_seq
    if not _drawn:
        return sequence
    if _stream(state) not in _unseeded_states:
        _assigned[generator] = sequence
        return sequence
    _assigned.pop(generator, None)
    return sequence if _is_unseeded(sequence) else bit_generator.SeedSequence()


def _set_entropy(sequence: Any, entropy: Any) -> None:
    sequence.__init__(**{**sequence.state, "entropy": entropy})


def _randomize_in_place(twister: Any) -> None:
    """Has the launcher overwrite the state of an MT19937, which is a hundred times as fast as seeding it."""
    sequence = twister.seed_seq
    _set_entropy(sequence, sequence.pool.copy())
    for array in (sequence.entropy, sequence.pool):
        _faasm.randomize_on_restore(array.__array_interface__["data"][0], array.nbytes)
    _faasm.randomize_on_restore(twister._key_address(), MT19937_KEY_BYTES)
    _randomized.extend([twister, sequence.entropy, sequence.pool])


def _find_unseeded() -> None:
    """Runs once, before the snapshot is saved."""
    random = sys.modules["numpy.random"]
    bit_generator.randbits = randbits
    gc.unfreeze()
    gc.collect()
    objects = gc.get_objects()

    def instances(base: type) -> list[Any]:
        # Unlike isinstance, this runs no code of proxy objects.
        return [found for found in objects if issubclass(type(found), base)]

    for legacy in {random.mtrand._rand, *instances(random.RandomState)}:
        if _has_unseeded_state(legacy._bit_generator):
            # Normal variates are generated in pairs, and the second one is cached.
            legacy.set_state({**legacy.get_state(legacy=False), "has_gauss": 0})

    # Every function that imports numpy.random has this generator, whether or not it uses it.
    default = random.get_bit_generator()
    if type(default) is random.MT19937 and _has_unseeded_state(default) and not default.seed_seq.n_children_spawned:
        _randomize_in_place(default)

    _generators.extend(filter(_has_unseeded_state, instances(random.BitGenerator)))
    _sequences.extend(filter(_is_unseeded, instances(random.SeedSequence)))
    if _sequences:
        _faasm.restore_hooks.append(_reseed)
    for records in (_drawn, _unseeded_states, _assigned):
        records.clear()


def _reseed() -> None:
    """Runs at the start of every call."""
    renewed = {sequence.entropy: randbits(32 * sequence.pool_size) for sequence in _sequences}
    for sequence in _sequences:
        _set_entropy(sequence, renewed[sequence.entropy])
    for generator in _generators:
        generator.state = type(generator)(generator.seed_seq).state


if _faasm.is_taking_snapshot():
    bit_generator.randbits = _draw
    _faasm.snapshot_hooks.append(_find_unseeded)
