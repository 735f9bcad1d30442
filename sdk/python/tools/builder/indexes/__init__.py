"""Makes pip take each package from the index that uv would choose, so that a public package never replaces a private one.

pip merges all indexes and skips those that fail. uv uses the first index that has a package, and stops at a failure.

| Module | Responsibility |
|---|---|
| `project` | The files that describe a project: `pyproject.toml`, its workspace, a script's metadata |
| `uv_settings` | uv's indexes, from its files and environment variables |
| `sources` | The packages that are tied to a source, by uv, its lock file, Poetry or PDM |
| `constraints` | Rejecting the files of constraints and overrides that name a source |
| `credentials` | The credentials that `uv auth login` has stored |
| `policy` | All of that as the input of `chooser`, and as a key for caches |
| `chooser` | Searching the indexes, inside pip's process |
| `driver` | Comparing packages with those that a driver has installed |
"""
