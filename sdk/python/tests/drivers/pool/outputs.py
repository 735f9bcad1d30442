"""Changes files during its import."""

import contextlib
import os
import shutil
import sqlite3
from pathlib import Path

shutil.rmtree("results", ignore_errors=True)
os.makedirs("results/deep")
Path("results/table.csv").write_text("header\n")
Path("status.tmp").write_text("new")
os.replace("status.tmp", "status")
STATUS = Path("status").read_text()
with open("runs", "a") as runs:
    runs.write("run\n")
with contextlib.closing(sqlite3.connect("results/db")) as database:
    database.executescript("drop table if exists t; create table t (v); insert into t values ('import')")


def record(text):
    Path("results/deep", text).write_text(STATUS)
    with open("results/table.csv", "a") as table:
        print(text, file=table)
    with contextlib.closing(sqlite3.connect("results/db")) as connection, connection:
        connection.execute("insert into t values (?)", [text])
        return [value for (value,) in connection.execute("select v from t")]
