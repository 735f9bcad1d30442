"""Parses the options of a task, including the spellings of Ray and Modal."""

from __future__ import annotations

import functools
import hashlib
import math
import os
import re
import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

from .._call import CallOptions
from ..errors import InvalidArgumentError, NotSupportedError

# The longest deadline that a cluster allows. Tasks have no other limit by default.
MAX_SECONDS = 86_400
_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_MAX_MEMORY = 4 << 30
# A smaller number cannot be a size in bytes. It is one in MiB, as in Modal.
_MIN_MEMORY_BYTES = 64 << 10
_RAY_DEFAULT_RETRIES = 3
# Hints to other systems' schedulers. The cluster shares its cores among calls without them.
_HINTS = {"num_cpus", "cpu", "name", "max_calls", "resources", "enable_task_events", "placement_group"}
_GPU_OPTIONS = {"num_gpus", "gpu", "accelerator_type"}
_OPTIONS = {
    "env",
    "include",
    "max_retries",
    "memory",
    "net",
    "num_returns",
    "policy",
    "requirements",
    "retries",
    "retry_exceptions",
    "runtime_env",
    "scheduling_strategy",
    "threads",
    "timeout",
}


class Variant(NamedTuple):
    """The options that are fixed at upload. Each variant is a separate function in the cluster."""

    memory: str | None = None
    timeout: float | None = None
    policy: str | None = None
    threads: bool = False
    net: tuple[str, ...] = ()
    env: tuple[tuple[str, str], ...] = ()
    requirements: tuple[str, ...] = ()
    include: tuple[str, ...] = ()
    working_dir: str | None = None


@functools.lru_cache(maxsize=256)
def variant_id(variant: Variant) -> str:
    """Returns the part of a function's name that identifies its variant."""
    return hashlib.sha256(ascii(tuple(variant)).encode()).hexdigest()[:12]


def _strings(name: str, value: Any) -> tuple[str, ...]:
    if value is None:
        return ()
    items = value if isinstance(value, list | tuple | set | frozenset) else [value]
    if not all(isinstance(item, str | os.PathLike) for item in items):
        raise InvalidArgumentError(f"{name}= must be a string or a list of strings, not {value!r}")
    return tuple(sorted(map(os.fspath, items)))


def _memory(value: Any) -> str | None:
    if value is None or isinstance(value, str):
        return value
    if not isinstance(value, int | float) or not 0 < value < math.inf:
        raise InvalidArgumentError(f'memory= must be a size such as "256MiB", not {value!r}')
    size = value * 2**20 if value < _MIN_MEMORY_BYTES else value
    return f"{math.ceil(min(size, _MAX_MEMORY) / 1024)}KiB"


def _timeout(value: Any) -> float | None:
    if value is None:
        return None
    seconds = value.total_seconds() if hasattr(value, "total_seconds") else value
    if isinstance(value, str) and (match := re.fullmatch(r"(\d+(?:\.\d+)?) ?(ms|s|m|h|d)", value)):
        seconds = float(match[1]) * _UNIT_SECONDS[match[2]]
    if not isinstance(seconds, int | float) or not 0 < seconds <= MAX_SECONDS:
        raise InvalidArgumentError(f'timeout= must be seconds or a time such as "5m", up to one day, not {value!r}')
    return float(seconds)


def parse_variant(given: Mapping[str, Any]) -> Variant:
    """Extracts the variant from a task's options."""
    runtime_env = dict(given.get("runtime_env") or {})
    packages = runtime_env.pop("pip", None) or runtime_env.pop("uv", None)
    packages = packages.get("packages") if isinstance(packages, dict) else packages
    env = {**(runtime_env.pop("env_vars", None) or {}), **(given.get("env") or {})}
    working_dir = runtime_env.pop("working_dir", None)
    if runtime_env:
        raise NotSupportedError(f"runtime_env supports pip, env_vars and working_dir, but not {', '.join(runtime_env)}")
    if not all(isinstance(text, str) for pair in env.items() for text in pair):
        raise InvalidArgumentError("env= must map strings to strings")
    return Variant(
        memory=_memory(given.get("memory")),
        timeout=_timeout(given.get("timeout")),
        policy=given.get("policy") or ("spread" if given.get("scheduling_strategy") == "SPREAD" else None),
        threads=bool(given.get("threads")),
        net=_strings("net", given.get("net")),
        env=tuple(sorted(env.items())),
        requirements=_strings("requirements", given.get("requirements")) + _strings("pip", packages),
        include=_strings("include", given.get("include")),
        working_dir=None if working_dir is None else os.fspath(working_dir),
    )


def _count(name: str, value: Any, minimum: int) -> int:
    if not isinstance(value, int) or value < minimum:
        raise InvalidArgumentError(f"{name}= must be an integer of at least {minimum}, not {value!r}")
    return value


def _exception_types(value: Any) -> tuple[type[BaseException], ...]:
    if value is None or isinstance(value, bool):
        return (Exception,) if value else ()
    classes = tuple(value) if isinstance(value, list | tuple) else (value,)
    if not all(isinstance(cls, type) and issubclass(cls, BaseException) for cls in classes):
        raise InvalidArgumentError(f"retry_exceptions= must be True or a list of exception types, not {value!r}")
    return classes


class Options:
    """The validated options of a task."""

    __slots__ = ("call", "given", "num_returns", "retries", "retry_exceptions", "variant")

    def __init__(self, given: Mapping[str, Any]) -> None:
        for name, value in given.items():
            if name in _GPU_OPTIONS:
                if value:
                    raise NotSupportedError(f"{name}={value!r}: functions have no access to GPUs")
            elif name not in _OPTIONS and name not in _HINTS:
                raise TypeError(f"unknown task option {name!r}; the options are {', '.join(sorted(_OPTIONS))}")
        self.given = {("retries" if name == "max_retries" else name): value for name, value in given.items()}
        self.variant = parse_variant(given)
        self.num_returns = _count("num_returns", given.get("num_returns", 1), 1)
        self.retry_exceptions = _exception_types(given.get("retry_exceptions"))
        retries = self.given.get("retries")
        if retries is None:
            retries = _RAY_DEFAULT_RETRIES if self.retry_exceptions else 0
        self.retries = sys.maxsize if _count("retries", retries, -1) == -1 else retries
        self.call = CallOptions(timeout=MAX_SECONDS, retries=self.retries)


RAY_DEFAULTS = {"retries": _RAY_DEFAULT_RETRIES}
