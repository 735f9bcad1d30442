"""Finds the driver's time zone, in a form that means the same on another machine."""

from __future__ import annotations

import functools
import os
import warnings

_SYSTEM_ZONE = "/etc/localtime"
_UTC = frozenset({"UTC", "Etc/UTC", "UTC0"})
_MAX_FILE_BYTES = 1 << 20


@functools.lru_cache(maxsize=16)
def portable_zone(setting: str | None) -> str | None:
    """Converts the value of `TZ`, or None if that is unset. Returns None if tasks need no `TZ`."""
    path = _SYSTEM_ZONE if setting is None else setting.removeprefix(":")
    if not path.startswith("/"):
        return setting
    zone = _zone_of_file(path)
    return None if setting is None and zone in _UTC else zone


def _zone_of_file(path: str) -> str:
    _, is_in_database, name = os.path.realpath(path).rpartition("/zoneinfo/")
    if is_in_database:
        return name.removeprefix("posix/")
    data = _read(path)
    if not data.startswith(b"TZif"):
        return "UTC"  # As in the C library.
    # A container often has a copy of the file, and the zone's name beside it.
    name = _read("/etc/timezone").decode("ascii", "replace").strip()
    if name and _read(f"/usr/share/zoneinfo/{name}") == data:
        return name
    # The last line has the zone's current rule, without its history.
    rule = data.rstrip(b"\n").rpartition(b"\n")[2]
    if data.endswith(b"\n") and rule.isascii() and rule.decode().isprintable():
        return rule.decode()
    warnings.warn(f"cannot send the time zone in {path}, so tasks use UTC; set TZ to its name", RuntimeWarning, 1)
    return "UTC"


def _read(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read(_MAX_FILE_BYTES)
    except OSError:
        return b""
