"""The serialized form of arguments, results and functions, and how it is loaded. `encoder` produces it."""

from __future__ import annotations

import dataclasses
import io
import pickle
import sys
import time
from types import CodeType
from typing import IO, TYPE_CHECKING, Any, TypeAlias, TypeVar

from .. import _session
from .._fingerprint import ATOMS
from ..errors import FaasmError, InvalidArgumentError
from . import classes
from .errors import RemoteError, RemoteTraceback, SerializationError
from .refs import ObjectRef, SerializedResult
from .serialization.source import CodeTable
from .serialization.versions import describe_difference
from .store import Stored, largest_object

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from .serialization.dependencies import Dependencies

T = TypeVar("T")
# A number, a string or None stands for itself. A list has the results of a task with several.
Serialized: TypeAlias = (
    "complex | str | bytes | Stored | Pickled | Definition | Failure | Promise | list[Serialized] | None"
)

# Modules that exist under another name in some Python or numpy versions.
_RENAMED_MODULES = {"pathlib._local": "pathlib", "numpy._core": "numpy.core"}
_CACHED_TABLES = 1024
# The cluster has IEEE binary128, whereas x86-64 pads its 80-bit format to the same size.
_LONG_DOUBLE_MANTISSA_BITS = 112

# The definitions in this function's snapshot, by digest.
preloaded: dict[bytes, Any] = {}
# In an actor, the classes that it loads are added to those.
keeps_classes = False
# The contents that each of them gives to the classes that it shares with another.
shared_classes: dict[bytes, dict[type, Any]] = {}
# The cluster's bytecode for code tables, by their sources.
bytecode_cache: dict[bytes, bytes] = {}
# In a function: the duration of each load by digest, and the tables that had to be compiled.
load_times: dict[bytes, float] = {}
compiled: dict[bytes, bytes] = {}
# In a task that has started early: returns the future for a `Promise`.
promised: Callable[[int], ObjectRef[Any]] | None = None
# Set by `faasm.task_errors`: converts an exception of a task's own code, given with its traceback.
wrap_own_error: Callable[[BaseException, str], BaseException] | None = None


def cache_bytecode(tables: Mapping[bytes, bytes]) -> None:
    """Keeps what a task compiled, so that later tasks need not."""
    if len(bytecode_cache) > _CACHED_TABLES:
        bytecode_cache.clear()
    bytecode_cache.update(tables)


def find_preloaded(digest: bytes) -> Any:
    """Returns a function or class from the snapshot, or None."""
    if digest in shared_classes:
        classes.refill(shared_classes[digest])
    return preloaded.get(digest)


@dataclasses.dataclass
class Pickled:
    """A pickle, with the objects that it refers to by index."""

    data: bytes | Stored
    definitions: Sequence[Definition | KnownClass] = ()
    # The outcomes of the futures inside the value, and the large members that were serialized separately.
    refs: Sequence[Serialized] = ()
    # The sender's versions of the packages that the pickle refers to.
    versions: Mapping[str, str] | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        # The constructor of earlier releases takes no versions.
        state = {"versions": self.versions} if self.versions else None
        return Pickled, (self.data, self.definitions, self.refs), state


@dataclasses.dataclass
class Promise:
    """Stands for the outcome of a future that had not completed when the task started."""

    index: int


class KnownClass:
    """A class that the receiver has, and that is therefore sent as its token."""

    def __init__(self, token: str) -> None:
        self.token = token
        self._class = classes.known_class(token)

    def __reduce__(self) -> tuple[Any, ...]:
        return KnownClass, (self.token,)

    def load(self) -> type:
        """Returns the class."""
        return self._class


class Definition:
    """A function or class by value, with everything that it refers to. It is pickled once for many tasks."""

    __slots__ = ("_pickle", "code", "data", "digest", "load_times", "refs", "value")

    def __init__(
        self, digest: bytes, code: tuple[bytes, bytes | None], data: bytes | Stored, refs: list[Serialized]
    ) -> None:
        self.digest = digest
        self.code = CodeTable(*code)
        self.data = data
        self.refs = refs
        self.value: Any = None
        # On the driver: how many tasks reported a slow load, and the sum of the durations.
        self.load_times = (0, 0.0)
        # The bytecode in the cached pickle, and that pickle.
        self._pickle: tuple[bytes | None, bytes] | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return Definition, (self.digest, (self.code.sources, self._bytecode()), self.data, self.refs)

    def _bytecode(self) -> bytes | None:
        return self.code.bytecode or bytecode_cache.get(self.code.sources)

    def dumps(self) -> bytes:
        """Returns the pickle of this object."""
        if self.refs or type(self.data) is not bytes:
            return pickle.dumps(self, 5)  # It refers to objects that may change.
        bytecode, cached = self._bytecode(), self._pickle
        if cached is None or cached[0] is not bytecode:
            cached = self._pickle = bytecode, pickle.dumps(self, 5)
        return cached[1]

    def load(self) -> Any:
        """Returns the function or class."""
        if self.value is None:
            self.value = find_preloaded(self.digest)
        if self.value is None:
            start = time.perf_counter()
            self.code.bytecode = self.code.bytecode or bytecode_cache.get(self.code.sources)
            had_bytecode = self.code.bytecode is not None
            self.value = _unpickle(Pickled(self.data, refs=self.refs), self.code.load())
            if keeps_classes and isinstance(self.value, type) and len(preloaded) < _CACHED_TABLES:
                preloaded[self.digest] = self.value
            if _session.INSIDE:
                load_times[self.digest] = time.perf_counter() - start
                if not had_bytecode and self.code.bytecode is not None:
                    compiled[self.code.sources] = self.code.bytecode
        return self.value


@dataclasses.dataclass
class Failure:
    """An exception, with a description in case the receiver cannot load it."""

    error: Serialized
    summary: str
    traceback: str
    # Whether the code of a task or a method has raised it, as opposed to a timeout or the death of an actor.
    is_own: bool = True

    def exception(self) -> BaseException:
        """Returns the exception, with its remote traceback as its `__cause__`, and a copy as Ray's `cause`."""
        error = self._load()
        if self.is_own and wrap_own_error is not None:
            error = wrap_own_error(error, self.traceback)
        if "cause" not in dir(error) and not hasattr(type(error), "__getattr__"):
            vars(error)["cause"] = self._load()  # The exception itself would make a reference cycle.
        remote_traceback = RemoteTraceback("\n" + self.traceback.rstrip())
        remote_traceback.is_own = self.is_own
        object.__setattr__(error, "__cause__", remote_traceback)
        return error

    def _load(self) -> BaseException:
        try:
            error = load(self.error)
        except Exception as cause:  # noqa: BLE001 - Unpickling runs the user's code.
            error = RemoteError(f"{self.summary} (the exception could not be loaded here: {cause})")
        return error if isinstance(error, BaseException) else RemoteError(self.summary)


class ValueRef(ObjectRef[T]):
    """A completed future that holds its value in serialized form. Each `result()` returns a new copy."""

    def __init__(
        self, serialized: Serialized, dependencies: Dependencies | None = None, names: set[str] | None = None
    ) -> None:
        super().__init__(_session.current or _session.closed or _session.backend())
        self.serialized = serialized
        self.dependencies = dependencies or set()
        self.names = names or set()
        if type(serialized) is Failure:
            self.set_exception(serialized.exception())
        else:
            self.set_result(result_of(serialized))


def definition_at(index: int) -> Any:
    """Stands for one of `Pickled.definitions`. The unpickler substitutes its own lookup."""
    raise NotImplementedError


def reference_at(index: int) -> Any:
    """Stands for a future in `Pickled.refs`. The unpickler substitutes its own lookup."""
    raise NotImplementedError


def part_at(index: int) -> Any:
    """Stands for a member that was encoded separately. The unpickler substitutes its own lookup."""
    raise NotImplementedError


class _Unpickler(pickle.Unpickler):
    def __init__(self, file: IO[bytes], pickled: Pickled, codes: list[CodeType]) -> None:
        super().__init__(file)
        self.modules: list[str] = []
        # None of these may refer to the unpickler, or its memo would form a cycle with the data.
        self._lookups = {
            "code_at": codes.__getitem__,
            "definition_at": lambda index: pickled.definitions[index].load(),
            "part_at": lambda index: load(pickled.refs[index]),
            "reference_at": lambda index: _future_of(pickled.refs[index]),
        }

    def find_class(self, module: str, name: str) -> Any:
        if name in self._lookups and module.startswith("faasm."):
            return self._lookups[name]
        self.modules.append(module)
        if module == "__main__" and _session.INSIDE:
            raise SerializationError(f"__main__.{name} is pickled by name, but tasks do not run the driver's script")
        if name == "dtype" and module == "numpy" and not _session.INSIDE:
            constructor = super().find_class(module, name)
            return lambda *args: portable_dtype(constructor(*args))
        if name == "_frombuffer" and module.startswith("numpy."):
            return _array_from_buffer
        if module not in sys.modules:
            for new, old in _RENAMED_MODULES.items():
                if module.startswith(new) and not _is_importable(module):
                    module = old + module.removeprefix(new)
        return super().find_class(module, name)


def _unpickle(pickled: Pickled, codes: list[CodeType]) -> Any:
    # The unpickler reads large buffers, such as those of arrays, from the file straight into their final place.
    with pickled.data.open() if isinstance(pickled.data, Stored) else io.BytesIO(pickled.data) as file:
        unpickler = _Unpickler(file, pickled, codes)
        try:
            return unpickler.load()
        except (FaasmError, MemoryError, OSError):
            raise
        except Exception as error:
            if pickled.versions and (difference := describe_difference(error, pickled.versions, unpickler.modules)):
                raise SerializationError(f"cannot load a value: {difference}") from error
            raise


def _future_of(outcome: Serialized) -> ObjectRef[Any]:
    if type(outcome) is not Promise:
        return ValueRef(outcome)
    assert promised is not None, "only a request has promises"
    return promised(outcome.index)


def portable_dtype(dtype: Any) -> Any:
    """Returns a numpy dtype, unless its bytes mean something else in the cluster."""
    if dtype.char in "gG" and sys.modules["numpy"].finfo(dtype).nmant != _LONG_DOUBLE_MANTISSA_BITS:
        raise SerializationError("numpy's longdouble has another format in the cluster; convert it to float64")
    return dtype


def _array_from_buffer(buffer: Any, dtype: Any, shape: Any, order: str, axes: Any = None) -> Any:
    """Rebuilds an array. numpy's own function differs between versions in its module and its parameters."""
    flat = sys.modules["numpy"].frombuffer(buffer, dtype)
    return flat.reshape(shape, order=order) if axes is None else flat.reshape(shape).transpose(axes)


def _is_importable(module: str) -> bool:
    try:
        __import__(module)
    except ImportError:
        return False
    return True


def load(serialized: Serialized) -> Any:
    """Returns the value, or raises the exception of a `Failure`."""
    if type(serialized) is Pickled:
        return _unpickle(serialized, [])
    if type(serialized) is Definition:
        return serialized.load()
    if type(serialized) is Failure:
        raise serialized.exception()
    if type(serialized) is list:
        return [load(part) for part in serialized]
    return serialized.read() if type(serialized) is Stored else serialized


def result_of(serialized: Serialized) -> Any:
    """Returns what the future of a value holds. Nothing is loaded yet."""
    return serialized if type(serialized) in ATOMS else SerializedResult(serialized, _load_result)


def _load_result(serialized: Serialized) -> Any:
    try:
        return load(serialized)
    except ImportError as error:
        place = "in this task" if _session.INSIDE else "on the driver"
        raise SerializationError(f"cannot load the task's result, which needs a module {place}: {error}") from error


def object_of(future: object) -> bytes | None:
    """Returns the reference of a completed future's large object, if it has one."""
    if not isinstance(future, ObjectRef) or not future.done():
        raise InvalidArgumentError(f"near= must be the key of a value, or a completed future, not {future!r}")
    result = future._stored()
    return largest_object(stored_in(result.serialized)) if type(result) is SerializedResult else None


def stored_in(*parts: Serialized | KnownClass) -> Iterator[Stored]:
    """Yields the stored objects that values refer to."""
    for part in parts:
        match part:
            case Stored():
                yield part
            case Pickled():
                yield from stored_in(part.data, *part.definitions, *part.refs)
            case Definition():
                yield from stored_in(part.data, *part.refs)
            case Failure():
                yield from stored_in(part.error)
            case list():
                yield from stored_in(*part)
