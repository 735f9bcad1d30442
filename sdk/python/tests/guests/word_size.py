"""Prints results that depend on the word size. They must equal those of 64-bit CPython."""

import array
import bisect
import pickle
import random
import struct
from collections.abc import Callable, Sequence
from typing import Any


class Squares(Sequence[int]):
    """A sequence that needs no memory."""

    def __init__(self, length: int) -> None:
        self.length = length

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: Any) -> Any:
        return index * index


def outcome(function: Callable[..., object], *arguments: object) -> object:
    """Returns the result of a call, or the type of its exception."""
    try:
        return function(*arguments)
    except (OverflowError, TypeError, ValueError, struct.error) as error:
        return type(error)


random.seed(1)
for large in (range(2**31), range(10**10), range(-(10**18), 10**18, 7), range(2**63 - 1), Squares(10**12)):
    # The interpreter specializes a call of len that it runs repeatedly.
    print({len(large) for _ in range(100)}, large.__len__(), bool(large))
    print(random.sample(large, 2), random.choice(large), random.choices(large, k=2))
    print(bisect.bisect_left(large, 10**19, key=lambda x: x * abs(x)), bisect.bisect(large, 2**66, 5, len(large)))
print(random.sample("ab", 5, counts=[10**10, 10**10]))
print([outcome(len, invalid) for invalid in (range(2**63), Squares(2**63), Squares(-1), 5)])

for code in "lL":
    values = array.array(code, [1, 2**40])
    view = memoryview(values).cast("B").cast(code)
    view[0] = 2**50
    print(values.tobytes(), view.tolist(), view == values, pickle.dumps(values))
    print(struct.pack(f"b{code}", 1, 2**40), struct.pack(f"<{code}", 1), outcome(struct.pack, f"={code}", 2**40))
    view.release()
    print(outcome(values.append, 2**64), outcome(values.append, -1))
