"""Prints how deep each kind of recursion gets before it raises RecursionError, as JSON. Also runs natively."""

import ast
import copy
import functools
import json
import marshal
import pickle
import re
import sys
from collections.abc import Callable, Iterator
from typing import Any

# No kind of recursion through C gets this far.
UNREACHABLE = 1 << 15


def nested(depth: int, wrap: Callable[[Any], Any] = lambda it: [it]) -> Any:
    return functools.reduce(lambda value, _: wrap(value), range(depth), None)


def plain(depth: int) -> int:
    return plain(depth - 1) + 1 if depth else 0


def cached(depth: int) -> None:
    @functools.cache
    def descend(remaining: int) -> int:
        return descend(remaining - 1) + 1 if remaining else 0

    descend(depth)


def mapped(depth: int) -> int:
    return sum(map(mapped, [depth - 1])) if depth else 0


def sorting(depth: int) -> int:
    return len(sorted([depth - 1], key=sorting)) if depth else 0


def substituting(depth: int) -> str:
    return re.sub("x", lambda _: substituting(depth - 1), "x") if depth else ""


def generated(depth: int) -> Iterator[int]:
    yield from generated(depth - 1) if depth else [0]


class Node:
    def __init__(self, depth: int) -> None:
        self.child = Node(depth - 1) if depth else None

    def __repr__(self) -> str:
        return f"{self.child!r:.1}"


KINDS: dict[str, Callable[[int], object]] = {
    "functools.cache": cached,
    "map": mapped,
    "sorted": sorting,
    "re.sub": substituting,
    "generators": lambda depth: list(generated(depth)),
    "deepcopy": lambda depth: copy.deepcopy(nested(depth)),
    "__repr__": lambda depth: repr(Node(depth)),
    "repr": lambda depth: repr(nested(depth)),
    "comparison": lambda depth: nested(depth) == nested(depth),
    "json.loads": lambda depth: json.loads("[" * depth + "]" * depth),
    "json.dumps": lambda depth: json.dumps(nested(depth, lambda it: {"key": it})),
    "pickle": lambda depth: pickle.loads(pickle.dumps(nested(depth))),
    "marshal": lambda depth: marshal.loads(marshal.dumps(nested(depth))),
    "parser": lambda depth: ast.parse("-" * depth + "1"),
    "compiler": lambda depth: compile("x" + "+x" * depth, "sum", "eval"),
    "method chain": lambda depth: compile("x" + ".f()" * depth, "chain", "eval"),
    "elif": lambda depth: compile("if x: pass\n" + "elif x: pass\n" * depth, "chain", "exec"),
}


def deepest(recurse: Callable[[int], object]) -> int:
    """The greatest depth that works, rounded down to a multiple of 256."""
    works, fails = 0, UNREACHABLE * 2
    while fails - works > 256:
        depth = (works + fails) // 2
        try:
            recurse(depth)
            works = depth
        # The parser and marshal report their limits with the last two.
        except (RecursionError, MemoryError, ValueError):
            fails = depth
    return works


if __name__ == "__main__":
    depths = {"default limit": deepest(plain)}
    sys.setrecursionlimit(100_000)
    depths["plain"] = plain(99_000)
    if sys.argv[1:] == ["thread"]:
        import threading

        thread = threading.Thread(target=lambda: depths.update({name: deepest(it) for name, it in KINDS.items()}))
        thread.start()
        thread.join()
    else:
        depths.update({name: deepest(it) for name, it in KINDS.items()})
    print(json.dumps(depths))
