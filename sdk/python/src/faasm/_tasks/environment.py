"""Gives tasks the environment variables that the driver's program has set.

Credentials, and the variables that the driver inherited, stay on its machine. A task gets only their
names, so that reading one is an error or a warning instead of a different result.
"""

from __future__ import annotations

import os
import re
import sys
import time
import types
from collections.abc import Iterator
from typing import Any

from .._imports import inherited_environment
from ..errors import NotSupportedError
from .inheritance import missed_variables
from .inheritance.time_zone import portable_zone
from .printing.unread_errors import are_ignored_by_environment
from .protocol import Context

# These describe a machine, so the driver's values would be wrong in a task.
_MACHINE = (
    r"(FAASM|PYTHON|LD_|LC_|XDG_|SSL_CERT_).*|.*_CA_BUNDLE|"
    r"PATH|HOME|USER|LOGNAME|HOSTNAME|PWD|SHELL|TERM|LANG|TMPDIR|TE?MP|TZDIR"
)
# Matches `NAME=value` by its name, or by a password in a URL.
_CREDENTIAL = r"(?i)[^=]*(SECRET|PASSW|CREDENTIAL|(TOKEN|KEY|PASS|PWD|AUTH)[_=])|.*://[^/]*@"
# These read variables on behalf of their caller.
_ACCESSOR_MODULES = ("os", "posixpath", "collections.abc")
_LIBRARIES = ("/opt/python/", "/opt/packages/", "/opt/numpy/", "<frozen ")

# In a function: the variables from its `env` option, which take precedence.
_own = frozenset(os.environ)
_withheld = ""


class DriverEnvironment:
    """Divides the driver's variables into those that are sent and those that are withheld."""

    def __init__(self) -> None:
        self._seen: dict[bytes, bytes] | None = None
        self._context = Context()

    def new_context(self) -> Context:
        """Returns a context with the variables as they are now."""
        raw = vars(os.environb)["_data"]  # Decoding them would take longer than the rest of a submission.
        if raw != self._seen:
            raw, sent, withheld = dict(raw), {}, []
            for key, data in raw.items():
                name, value = os.fsdecode(key), os.fsdecode(data)
                if name == "TZ" or re.fullmatch(_MACHINE, name):
                    continue
                if inherited_environment.get(key) == data or re.match(_CREDENTIAL, f"{name}={value}"):
                    withheld.append(name)
                else:
                    sent[name] = value
            if (zone := portable_zone(os.environ.get("TZ"))) is not None:
                sent["TZ"] = zone
            self._context = Context(sent, "=".join(withheld), ignores_unread_errors=are_ignored_by_environment())
            self._seen = raw
        known = self._context
        return Context(known.environment, known.withheld_names, ignores_unread_errors=known.ignores_unread_errors)


class _GuardedEnviron(os._Environ):
    def __getitem__(self, key: str) -> Any:
        try:
            return super().__getitem__(key)
        except KeyError:
            reader = _reader()
            # Libraries probe for many optional settings, so they get only a warning.
            if f"={key}=" not in _withheld or reader.f_code.co_filename.startswith(_LIBRARIES):
                missed_variables.record_read(key, reader)
                raise
        raise NotSupportedError(
            f"the driver's environment variable {key} is not sent to tasks, because it is inherited or may be a "
            f"credential; pass env={{{key!r}: os.environ[{key!r}]}}"
        )

    def __iter__(self) -> Iterator[Any]:
        missed_variables.record_loop(_reader())
        return super().__iter__()

    def __delitem__(self, key: str) -> None:
        global _withheld
        if f"={key}=" in _withheld:
            _withheld = _withheld.replace(f"={key}=", "=")
            self[key] = ""
        super().__delitem__(key)


def _reader() -> types.FrameType:
    """Returns the frame of the code that is using `os.environ`."""
    frame = sys._getframe(2)
    while frame.f_back is not None and frame.f_globals.get("__name__") in _ACCESSOR_MODULES:
        frame = frame.f_back
    return frame


def watch() -> None:
    """Starts to record the variables that code finds unset."""
    if type(os.environ) is not _GuardedEnviron:
        os.environ.__class__ = _GuardedEnviron


def adopt(context: Context) -> None:
    """Sets the driver's variables in a task."""
    for name, value in context.environment.items():
        if name not in _own:
            os.environ[name] = value
    if "TZ" in context.environment:
        time.tzset()


def guard(context: Context) -> None:
    """Makes it an error for the user's code to read a withheld variable."""
    global _withheld
    _withheld = f"={context.withheld_names}="
    watch()
