"""Warns when a library or an import has looked for a variable that the driver has, but that it did not get.

The snapshot is taken before any driver's variables are known, so this records what was looked for, and compares that
with the context after each task.
"""

from __future__ import annotations

import re
import types
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from ..._snapshot import is_taking_snapshot

if TYPE_CHECKING:
    from ..protocol import Context

# These describe the driver's terminal, network, processor or tools. Many libraries probe for them.
_IRRELEVANT = re.compile(
    r"(?i)(NO_|FORCE_|CLI|PY_|LS_)?COLOR.*|TERM_.*|COLUMNS|LINES|LANGUAGE|(WAYLAND_)?DISPLAY|EDITOR|VISUAL|PAGER|CI|_|"
    r".*_PROXY|.*_(NUM|MAX|MAXIMUM)_THREADS|(SSH|CONDA|PYENV|VIRTUAL_ENV|JPY|VSCODE|PYCHARM|PYTEST|PIP|UV|RAY)(_.*)?|"
    r"MPLBACKEND|SOURCE_DATE_EPOCH|TZ"
)
_MAX_RECORDED = 1024

# The module that has looked for each variable: during the snapshot's imports, and in this call.
_by_imports: dict[str, str] = {}
_by_call: dict[str, str] = {}
# The same for the names, in upper case, that a module may have looked for in a loop. Some end in `*`.
_by_loops: dict[str, str] = {}
# An actor warns only once.
_reported: set[str] = set()
_has_new_reads = False


def _module_of(frame: types.FrameType) -> str:
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]


def record_read(name: str, reader: types.FrameType) -> None:
    """Notes that code has found a variable unset."""
    global _has_new_reads
    readers = _by_imports if is_taking_snapshot() else _by_call
    if readers is _by_imports and _IRRELEVANT.fullmatch(name):
        return  # Every task would have to check it.
    _has_new_reads = True
    if len(readers) < _MAX_RECORDED:
        readers.setdefault(name, _module_of(reader))


def record_loop(reader: types.FrameType) -> None:
    """Notes that code has read all variables. It probably uses those that it names, or that begin with its package."""
    global _has_new_reads
    _has_new_reads = True
    module = _module_of(reader)
    named = [text for text in reader.f_code.co_consts if type(text) is str and text.isidentifier() and text.isupper()]
    patterns = [f"{module}_*", *(f"{text}*" if text.endswith("_") else text for text in named)]
    if module == "pydantic_settings":
        patterns += _pydantic_fields(reader)
    if len(_by_loops) < _MAX_RECORDED:
        _by_loops.update((pattern.upper(), module) for pattern in patterns)


def _pydantic_fields(reader: types.FrameType) -> Iterator[str]:
    frame: types.FrameType | None = reader
    while frame is not None and _module_of(frame) == "pydantic_settings":
        source: Any = frame.f_locals.get("self")
        for name, field in getattr(getattr(source, "settings_cls", None), "model_fields", {}).items():
            alias = getattr(field, "validation_alias", None)
            yield alias if isinstance(alias, str) else getattr(source, "env_prefix", "") + name
        frame = frame.f_back


def has_new_reads() -> bool:
    """Tells whether `take_warnings` may return anything."""
    return _has_new_reads


def take_warnings(context: Context) -> list[str]:
    """Returns a warning for each variable that was missed, and that has had none."""
    global _has_new_reads
    if not _has_new_reads:
        return []
    # The warm-up of a snapshot runs this check too, but leaves the reads to the calls.
    may_have_missed = _may_have_missed(context)
    if is_taking_snapshot():
        return []
    _has_new_reads = False
    if not may_have_missed:
        return []
    withheld = context.withheld_names.split("=")
    missed = {name: _by_call[name] for name in _by_call.keys() & withheld} if _by_call else {}
    _by_call.clear()
    for name in _by_imports.keys() & [*withheld, *context.environment]:
        if name not in context.overridden_variables:
            missed[name] = _by_imports[name]
    for pattern, module in _by_loops.items():
        if pattern.removesuffix("*") in context.withheld_names.upper():
            missed.update((name, module) for name in withheld if _matches(pattern, name.upper()))
    names = sorted(name for name in missed.keys() - _reported if name and not _IRRELEVANT.fullmatch(name))
    _reported.update(names)
    return [_warning(name, missed[name], is_sent=name in context.environment) for name in names]


def _may_have_missed(context: Context) -> bool:
    """A fast check without false negatives. Most tasks need it, because the standard library looks for variables."""
    withheld = context.withheld_names
    for name in _by_imports:
        if name in withheld or name in context.environment:
            return True
    if _by_loops:
        withheld = withheld.upper()
        for pattern in _by_loops:
            if pattern.removesuffix("*") in withheld:
                return True
    return bool(_by_call)


def _matches(pattern: str, name: str) -> bool:
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern


def _warning(name: str, module: str, is_sent: bool) -> str:
    reason = "it was imported before the driver's variables were set" if is_sent else "the driver's value is not sent"
    reader = "the script" if module == "__main__" else module
    return (
        f"{reader} found the environment variable {name} unset in the cluster, because {reason}; "
        f"pass env={{{name!r}: os.environ[{name!r}]}}"
    )
