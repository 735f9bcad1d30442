"""The input and output of the current call, and calls of uploaded functions in any language."""

from __future__ import annotations

import codecs
import sys

from . import _session
from ._call import ActorTarget, CallOptions, CallResult, as_bytes
from ._scheduling import Scheduling, parse_cpus, parse_near, parse_size
from .errors import InvalidArgumentError, NonzeroResultError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from typing import Any, TypedDict

    from typing_extensions import Unpack

    from ._backend import RunningCall
    from ._call import Data, OnLog
    from ._future import Future

    class InvokeOptions(TypedDict, total=False):
        """The keyword arguments of `invoke`."""

        actor: str | None
        args: Sequence[str]
        env: Mapping[str, str] | None
        timeout: float | None
        ranks: int | None
        policy: str | None
        node: str | None
        cpus: float | None
        reserve_memory: int | str | None
        near: str | Future[Any] | None
        retries: int
        check: bool
        on_log: OnLog | None


# The limit on the deadline of a call tree.
MAX_TIMEOUT = 24 * 3600

_DEFAULT_OPTIONS = CallOptions()


def in_function() -> bool:
    """Returns whether this code runs inside a function."""
    return _session.INSIDE


def read_input() -> bytes:
    """Returns the input of the current call."""
    return _session.function_backend("read_input").read_input()


def write_output(data: Data) -> None:
    """Sets the output of the current call; the last write wins. Text is encoded as UTF-8."""
    _session.function_backend("write_output").write_output(as_bytes(data))


def invoke(function: str, input: Data = b"", **options: Unpack[InvokeOptions]) -> CallResult:
    """Calls an uploaded function and waits for it. Ctrl-C cancels the call.

    Args:
        function: `NAME`, or outside a function also `USER/NAME`.
        input: Any buffer, or text, which is encoded as UTF-8.
        actor: The key of an actor of the function. The call is then a message, and keeps its order.
        args: The arguments of `main`.
        env: Environment variables for this call.
        timeout: The deadline of the call and its descendants, in seconds.
        ranks: Run the function as an MPI job with this many ranks.
        policy: The placement policy: `bin-pack`, `spread` or `locality`.
        node: The nodes that may run the call, such as `"n1,n2"`.
        cpus: The cores to reserve, such as 2 or 0.5.
        reserve_memory: The memory to reserve, in bytes or as text such as `"256MiB"`.
        near: Prefer the node that has the value with this key, or the result of this completed future.
        retries: How often to run the call again if a node is lost. By default it runs at most once.
        check: Whether a nonzero result raises `NonzeroResultError`, as it does by default.
        on_log: Receives the call's log in pieces. By default, it is written to `sys.stdout`.

    Returns:
        The call's `output`, `result`, `call_id` and `node`.

    Raises:
        FaasmError: The call could not be started, trapped, exceeded a limit, or was lost.
    """
    outcomes: list[CallResult | Exception] = []
    backend = _session.backend()
    call = _start(function, input, options, outcomes.append)
    try:
        backend.wait(lambda: bool(outcomes))
    except BaseException:
        call.cancel()
        raise
    outcome = outcomes.pop()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def invoke_async(function: str, input: Data = b"", **options: Unpack[InvokeOptions]) -> Future[CallResult]:
    """Starts a call with the arguments of `invoke`, and returns a `concurrent.futures.Future`.

    The future can be awaited, and cancelling it also cancels a call that is running.
    """
    from ._future import Future

    future: Future[CallResult] = Future(_session.backend())

    def finish(outcome: CallResult | Exception) -> None:
        if isinstance(outcome, Exception):
            future._reject(outcome)
        else:
            future._resolve(outcome)

    # The copy protects a mutable input from changes while the call is queued.
    call = _start(function, bytes(as_bytes(input)), options, finish)
    if not future.done():
        future._call = call
    return future


def _start(
    function: str, data: Data, given: InvokeOptions, finish: Callable[[CallResult | Exception], None]
) -> RunningCall:
    check = given.pop("check", True)
    printer = _LogPrinter()
    on_log = given.pop("on_log", None) or printer.write
    options = _parse_options(given) if given else _DEFAULT_OPTIONS

    def on_done(outcome: CallResult | Exception) -> None:
        if check and isinstance(outcome, CallResult) and outcome.result:
            error = NonzeroResultError(f"function {function} returned {outcome.result}", outcome.call_id)
            error.result, error.output = outcome.result, outcome.output
            outcome = error
        try:
            printer.finish()
        finally:
            finish(outcome)

    return _session.backend().start(function, as_bytes(data), options, on_done, on_log)


def _parse_options(given: Mapping[str, Any]) -> CallOptions:
    given = dict(given)
    key = given.pop("actor", None)
    if key is not None and not isinstance(key, str):
        raise TypeError(f"actor must be a string, not {type(key).__name__}")
    if key is not None and (others := [name for name, value in given.items() if value and name != "timeout"]):
        raise InvalidArgumentError(f"a message to an actor cannot have {', '.join(others)}")
    cpus = parse_cpus("cpus", given.pop("cpus", None))
    memory = parse_size("reserve_memory", given.pop("reserve_memory", None))
    near = parse_near(given.pop("near", None))
    for name in given:
        if name not in CallOptions.__slots__:
            raise TypeError(f"invoke() got an unexpected keyword argument {name!r}")
    options = CallOptions(**given)
    options.actor = None if key is None else ActorTarget(key)
    if (cpus, memory, near) != (None, None, None):
        if options.ranks is not None:
            raise InvalidArgumentError("an MPI job cannot have cpus, reserve_memory or near")
        options.scheduling = Scheduling(cpus, memory, is_required=(cpus, memory) != (None, None))
        options.scheduling.near = near
    if isinstance(options.args, (str, bytes)):
        raise TypeError("args must be a sequence of strings, not one string")
    options.args = tuple(options.args)
    options.env = dict(options.env) if options.env else None
    for text in (*options.args, *(options.env or {}), *(options.env or {}).values()):
        if not isinstance(text, str):
            raise TypeError(f"args and env must contain strings, not {type(text).__name__}")
    if any(not name or "=" in name for name in options.env or {}):
        raise InvalidArgumentError("the name of an environment variable must not be empty or contain `=`")
    if options.timeout is not None and not 0 < options.timeout <= MAX_TIMEOUT:
        raise InvalidArgumentError(f"timeout must be above 0 and at most {MAX_TIMEOUT} s, but is {options.timeout}")
    if not isinstance(options.retries, int) or options.retries < 0:
        raise InvalidArgumentError(f"retries must be an integer of at least 0, but is {options.retries!r}")
    return options


class _LogPrinter:
    """Writes a log to `sys.stdout`. A piece may end in the middle of a character."""

    def __init__(self) -> None:
        self._decoder: codecs.IncrementalDecoder | None = None

    def write(self, piece: bytes, is_last: bool = False) -> None:
        from ._terminal import printable

        self._decoder = self._decoder or codecs.getincrementaldecoder("utf-8")("replace")
        print(printable(self._decoder.decode(piece, is_last), sys.stdout), end="", flush=True)

    def finish(self) -> None:
        if self._decoder:
            self.write(b"", True)
