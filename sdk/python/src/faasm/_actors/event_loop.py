"""Runs the calls of an async or threaded actor concurrently.

One event loop lasts for the actor's life. It receives messages and the outcomes of the actor's own calls, and has a
task for each message, which for a threaded actor waits for a thread. The turn ends when the loop has nothing left to
wait for, and closes its descriptors and threads, so that the actor can hibernate.
"""

from __future__ import annotations

import _thread
import asyncio
import concurrent.futures
import contextlib
import contextvars
import inspect
import itertools
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import _faasm

from .._future import poll_interval
from .._runtime import turns
from .._tasks.streams import StreamWriter
from ..errors import CallCancelledError, TryAgainError, from_code
from . import context, waking
from .errors import ActorExit
from .options import is_async
from .protocol import RESTART, SETTLE, Message
from .resident import Resident

# The host signals a cancellation like any other event, so all open messages are checked, but at most this often.
_CANCELLATION_SECONDS = 0.02
# An actor with threads keeps them for this long after its last call.
_IDLE_SECONDS = 1.0
_PIPE_BYTES = 4096

# The subclass overrides private methods, which is safe because the runtime pins its interpreter.
_Base: Any = asyncio.SelectorEventLoop


class _ActorLoop(_Base):
    # Tells futures that this loop collects their outcomes, so that they need not poll.
    delivers_futures = True

    def __init__(self, resident: Resident, read_message: Callable[[int], Message]) -> None:
        self._ssock = self._csock = None
        super().__init__()
        self._default_executor: ThreadPoolExecutor | None = None
        self._resident, self._read_message = resident, read_message
        self._limits = {group: asyncio.Semaphore(limit) for group, limit in resident.info.concurrency.items()}
        self._open: dict[int, asyncio.Task[None]] = {}
        # The messages whose tasks a cancellation would interrupt.
        self._cancellable: set[int] = set()
        self._pool: ThreadPoolExecutor | None = None
        self._construction: asyncio.Task[None] | None = None
        self._waking = asyncio.Lock()
        self._is_async: bool | None = None
        self._must_end = False
        self._active_at = 0.0
        self._timers: dict[Callable[[], object], asyncio.TimerHandle] = {}
        self._events = _faasm.actor_fd()
        self.add_reader(self._events, self._on_event)

    def _make_self_pipe(self) -> None:
        """Does nothing, because only threads need it, and only during a turn."""

    def run_turn(self, number: int) -> None:
        self._must_end = False
        if _faasm.HAS_THREADS:
            super()._make_self_pipe()
        self._accept(number)
        self.call_soon(self._on_event)
        try:
            self.run_forever()
        finally:
            if _faasm.HAS_THREADS:
                self._close_self_pipe()
        if self._has_work() and not self._resident.is_exiting:
            self._resident.resume_later()

    def _accept(self, number: int) -> None:
        self._open[number] = self.create_task(self._serve(number))

    def _on_event(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while len(os.read(self._events, _PIPE_BYTES)) == _PIPE_BYTES:
                pass
        while (number := _faasm.actor_receive()) > 0:
            self._accept(number)
        if number not in (TryAgainError.errno, CallCancelledError.errno):
            raise from_code(number, "the actor cannot receive its messages")
        self._must_end = number == CallCancelledError.errno
        if self._resident.backend.has_running_calls():
            self._poll_backend()
        if self._cancellable:
            self._schedule(self._cancel_abandoned, self.time() + _CANCELLATION_SECONDS)

    def _poll_backend(self) -> None:
        self._resident.backend.poll(bool)

    def _cancel_abandoned(self) -> None:
        for number in [it for it in self._cancellable if _faasm.actor_message_flags(it) & turns.CANCELLED]:
            self._cancellable.remove(number)
            self._open[number].cancel()

    def _schedule(self, job: Callable[[], object], at: float) -> None:
        """Runs a job no later than at a time. These timers do not keep the turn from ending."""
        timer = self._timers.get(job)
        if timer is None or at < timer.when():
            if timer is not None:
                timer.cancel()
            self._timers[job] = self.call_at(at, lambda: (self._timers.pop(job), job()))

    def _has_work(self) -> bool:
        own = list(map(id, self._timers.values()))
        return bool(
            self._ready
            or self._resident.backend.has_running_calls()
            or self._resident.inboxes
            or len(self._selector.get_map()) > 1 + self._internal_fds
            or any(not timer.cancelled() and id(timer) not in own for timer in self._scheduled)
        )

    def _run_once(self) -> None:
        super()._run_once()
        resident = self._resident
        if (due := resident.backend.next_due()) is not None:
            self._schedule(self._poll_backend, due)
        if resident.is_exiting and resident.death is None and not self._open:  # A background task has asked for it.
            resident.on_exit(None)
        if resident.is_exiting and resident.death is not None:
            self.stop()
        elif not self._open and (self._must_end or not self._has_work()):
            self._end_turn()

    def _end_turn(self) -> None:
        if self._must_end or self.time() - self._active_at >= _IDLE_SECONDS:
            if self._pool is not None:
                self._pool.shutdown()
            if self._default_executor is not None and self._default_executor._thread_name_prefix == "asyncio":
                self._default_executor.shutdown(wait=False)
                self._default_executor = None
            self._pool = None
        # A thread may schedule a callback at any time.
        if _thread._count() and not self._must_end:
            self._schedule(bool, self.time() + _IDLE_SECONDS)
        else:
            self._resident.backend.run_jobs()
            self._resident.console.flush()
            self.stop()

    async def _serve(self, number: int) -> None:
        context.message.set(number)
        self._cancellable.add(number)
        try:
            reply = await self._reply_to(self._read_message(number))
            self._resident.keep_objects()
            _faasm.actor_reply(number, reply)
        except Exception as error:  # noqa: BLE001 - The caller re-raises it.
            _faasm.actor_reply(number, self._resident.failure(Message(""), error))
        finally:
            self._cancellable.discard(number)
            del self._open[number]
            self._active_at = self.time()

    async def _reply_to(self, message: Message) -> bytes:
        resident = self._resident
        writer = resident.stream_writer(message)
        for attempt in itertools.count():
            try:
                if message.method in (RESTART, SETTLE):  # The running calls may be stuck, or waiting for this.
                    return await self._encode(message, resident.call(message))
                async with self._limits[message.group]:
                    result = await self._call(message, writer)
                if resident.is_exiting:
                    raise ActorExit
                return await self._encode(message, result)
            except (ActorExit, SystemExit) as request:
                return resident.failure(message, resident.on_exit(request))
            except asyncio.CancelledError:
                return resident.failure(message, concurrent.futures.CancelledError())
            except BaseException as error:  # noqa: BLE001 - The caller re-raises it.
                if attempt >= message.retries or not resident.is_retried(message, error):
                    return resident.failure(message, error)
            if writer is not None:
                writer.rewind()
        raise AssertionError("the attempts are unbounded")

    async def _encode(self, message: Message, result: Any) -> bytes:
        reply = self._resident.reply(message, result)
        if isinstance(reply, bytes):
            return reply
        for future in reply.incomplete:
            await future._completion()
        return self._resident.complete(reply)

    async def _call(self, message: Message, writer: StreamWriter | None) -> Any:
        resident = self._resident
        if resident.is_cancelled():
            raise asyncio.CancelledError
        if self._is_async is None and resident.death is None:
            resident.construct()
            self._is_async = is_async(type(resident.instance))
            if resident.constructor is not None:
                self._construction = self.create_task(self._construct(resident.constructor))
        if self._construction is not None:
            await asyncio.shield(self._construction)
        if resident.has_woken:
            async with self._waking:
                if resident.has_woken:
                    await waking.wake_async(resident, message)
        if self._is_async is False:
            return await self._call_on_thread(message, writer)
        result = resident.call(message)
        if inspect.iscoroutine(result):
            return await result
        if writer is None:
            return [item async for item in result] if inspect.isasyncgen(result) else result
        async with contextlib.aclosing(result if inspect.isasyncgen(result) else _as_async(result)) as items:
            async for item in items:
                writer.add(item)
                since = time.monotonic()
                while writer.must_pause():
                    await asyncio.sleep(poll_interval(since))
        return writer.collected

    async def _construct(self, constructor: Awaitable[None]) -> None:
        try:
            await constructor
        except Exception as error:  # noqa: BLE001 - Every call reports it.
            self._resident.fail_construction(error)
        except SystemExit:
            raise ActorExit from None  # It would escape from the loop.

    async def _call_on_thread(self, message: Message, writer: StreamWriter | None) -> Any:
        def run() -> Any:
            result = self._resident.call(message)
            return result if writer is None else writer.run(result)

        self._cancellable.discard(context.message.get())
        self._pool = self._pool or ThreadPoolExecutor(sum(self._resident.info.concurrency.values()), "faasm-actor")
        return await self.run_in_executor(self._pool, contextvars.copy_context().run, run)


async def _as_async(items: Any) -> AsyncGenerator[Any, None]:
    for item in items:
        yield item


_loop: _ActorLoop | None = None


def run_turn(resident: Resident, number: int, read_message: Callable[[int], Message]) -> None:
    """Serves a message, and all that arrive until the actor is idle."""
    global _loop
    if _loop is None:
        _loop = _ActorLoop(resident, read_message)
        asyncio.set_event_loop(_loop)
    _loop.run_turn(number)
