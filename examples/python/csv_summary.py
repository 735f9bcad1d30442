"""Summarizes a numeric column of a CSV file for each value of another column, with pandas on every node.

usage: python csv_summary.py FILE GROUP_COLUMN VALUE_COLUMN

Only the tasks need pandas. The file is split at line breaks, so its fields must not contain any.
"""

import io
import os
import sys
import uuid

import faasm

MAX_PART_BYTES = 32 << 20

# One record for each group.
Statistics = list[dict[str, str | float]]


def read_part(path: str, start: int, end: int) -> bytes:
    """Returns the header, and the lines that begin after `start` and no later than `end`."""
    with open(path, "rb") as file:
        header = file.readline()
        file.seek(end)
        end += len(file.readline())
        file.seek(start)
        start += len(file.readline())
        return header + file.read(end - start)


@faasm.function(requirements=["pandas"], policy="spread", retries=2)
def summarize(path: str, start: int, end: int, group: str, value: str) -> Statistics:
    """Returns the statistics of one part, which can be combined with those of other parts."""
    import pandas as pd  # type: ignore[import-untyped, import-not-found]

    # Types that pandas infers could differ between parts.
    types = {group: str, value: float}
    rows = pd.read_csv(io.BytesIO(read_part(path, start, end)), usecols=list(types), dtype=types)
    statistics = rows.groupby(group)[value].agg(["count", "sum", "min", "max"])
    return statistics.reset_index(names="group").to_dict("records")


@faasm.function(requirements=["pandas"], policy="spread", retries=2)
def combine(*parts: Statistics) -> str:
    """Returns the statistics of the whole file as a table."""
    import pandas as pd

    records = pd.DataFrame([record for part in parts for record in part])
    total = records.groupby("group").agg({"count": "sum", "sum": "sum", "min": "min", "max": "max"})
    total["mean"] = total.pop("sum") / total["count"]
    return total.to_string()


def summarize_file(local: str, group: str, value: str) -> str:
    """Uploads a file, summarizes at least one part for each core of the cluster, and deletes the copy."""
    size = os.path.getsize(local)
    step = min(MAX_PART_BYTES, size // int(faasm.cluster_resources()["CPU"]) + 1)
    path = f"/summary-{uuid.uuid4().hex}.csv"
    faasm.files.upload(local, path)
    try:
        parts = [summarize.remote(path, start, start + step, group, value) for start in range(0, size, step)]
        # A future that is an argument is replaced by its result.
        return combine.remote(*parts).result()
    finally:
        faasm.files.remove(path)


if __name__ == "__main__":
    if len(sys.argv) != 4 or not os.path.isfile(sys.argv[1]):
        sys.exit(__doc__)
    faasm.init()
    print(summarize_file(*sys.argv[1:]))
