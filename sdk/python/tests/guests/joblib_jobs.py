"""Prints the results of `joblib.Parallel` with each backend, for comparison with native Python."""

import math
import multiprocessing
import time

from joblib import Parallel, delayed, parallel_config

calls = []


def record(values, number):
    values.append(number)
    calls.append(number)
    return number * number


if __name__ == "__main__":
    for options in ({}, {"backend": "multiprocessing"}, {"prefer": "threads"}, {"require": "sharedmem"}):
        values = []
        print(Parallel(n_jobs=2, **options)(delayed(record)(values, number) for number in range(4)))
        print(sorted(values), sorted(calls))
    with parallel_config(n_jobs=2), Parallel(return_as="generator") as parallel:
        for _ in range(2):
            print(list(parallel(delayed(lambda x: math.sqrt(x))(number) for number in (4, 9))))
    print(Parallel(n_jobs=2, timeout=600)([delayed(abs)(-1)]))
    try:
        Parallel(n_jobs=2, timeout=0.1)([delayed(time.sleep)(3600)])
    except multiprocessing.TimeoutError:
        print("timed out")
