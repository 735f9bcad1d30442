"""Computes results that would exceed 32 bits in an intermediate value, and compares them with plain Python's."""

import io

import numpy as np
import pandas as pd

N = 100_000
values = pd.Series(np.arange(N)[::-1] * 2**20)
frame = pd.DataFrame({"key": 0, "value": values})

assert (pd.factorize(values)[0] * N).max() == (N - 1) * N
assert (values.argsort() * N).max() == (N - 1) * N
assert (pd.Index(values).get_indexer(values) * N).max() == (N - 1) * N
assert (frame.groupby("key").cumcount() ** 2).max() == (N - 1) ** 2
assert (frame.groupby("value").ngroup() ** 2).max() == (N - 1) ** 2
assert (frame.key.value_counts() ** 2).tolist() == [N**2]
assert frame.key.rank().unique().tolist() == [(N + 1) / 2]
assert frame.groupby("key").key.rank().unique().tolist() == [(N + 1) / 2]
assert len(pd.Index([0, *values]).get_indexer_non_unique(values)[0]) == N + 1
assert frame.assign(other=values).groupby(["value", "other"]).ngroups == N
assert pd.RangeIndex(2**32, 2**32 + 2).tolist() == [2**32, 2**32 + 1]
assert frame.assign(new=1.5).drop(columns="key").columns.tolist() == ["value", "new"]
assert pd.read_csv(io.StringIO(frame.to_csv())).value.sum() == 2**20 * N * (N - 1) // 2
assert pd.read_json(io.StringIO(frame.head(1).to_json())).value[0] == 2**20 * (N - 1)
try:
    frame.merge(frame, on="key")
except (MemoryError, ValueError):
    print("ok")
