"""Prints the name, the median time in seconds and a checksum of several of numpy's operations on matrices."""

import functools
import statistics
import timeit

import numpy as np  # type: ignore[import-not-found]

for n, name, runs in [(256, "matmul", 100), (1000, "matmul", 9), (1000, "solve", 9)]:
    a, b = np.random.default_rng(1).random((2, n, n)) - 0.5
    operation = functools.partial(getattr(np.linalg, name), a, b[0] if name == "solve" else b)
    seconds = statistics.median(timeit.repeat(operation, number=1, repeat=runs))
    print(f"numpy's {name}, n = {n}\t{seconds}\t{np.linalg.norm(operation())}")
