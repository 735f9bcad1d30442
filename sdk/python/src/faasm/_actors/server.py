"""The entry of a function whose actors are instances of classes: its handler, and its save and load hooks."""

from __future__ import annotations

import _thread
import contextlib
import functools
import itertools
import os
import pickle
import random
import sys
import warnings
from typing import NoReturn

import _faasm

from .. import _session
from .._runtime import turns
from .._tasks import classes, values, worker
from .._tasks.errors import SerializationError
from .._tasks.session.actor_cleanup import spec_key
from .._tasks.submission import cancellation
from .._tasks.submission.channel import delete_value, read_value
from ..errors import CallCancelledError
from . import context, own_modules, saving, waking
from .errors import ActorDiedError, ActorExit
from .protocol import CREATE, READY, Message, Reply, Spec
from .records import EMPTY_ACTOR, RestartRecord, SavedActor, SavedInstance
from .resident import Resident

# The snapshot of each version of the function has another.
_SNAPSHOT_ID = os.urandom(8)
# Why the instance could not be pickled, the last time that it was saved.
_obstacle = ""


def read_message(number: int) -> Message:
    """Returns a message of the host as a call."""
    data = _faasm.actor_message(number)
    if not data and _faasm.actor_message_flags(number) & turns.ALARM:
        return context.resident.alarms.fire() if context.resident else Message(READY)
    return Message.decode(data)


def faasm_main() -> bytes | None:
    """Runs a turn, and returns its reply unless it has sent it."""
    assert turns.message is not None, "the function should be uploaded as an actor"
    resident = context.resident
    if resident is None:
        message = read_message(turns.message)
        if message.method == CREATE:
            _create(message.args[0])
            return Reply(None).encode()
        del message
        if (resident := _recreate()) is None:
            return _reject()
    if resident.info.concurrency:
        from .event_loop import run_turn

        run_turn(resident, turns.message, read_message)
    else:
        turns.own_turn = functools.partial(_serial_turn, resident)
        turns.own_turn()
    return None


def _on_wake() -> None:
    if context.resident is not None:
        context.resident.has_woken = True


turns.own_wake = _on_wake


def _serial_turn(resident: Resident) -> int:
    assert turns.message is not None
    backend = resident.backend
    if backend.has_running_calls():
        backend.poll(bool)
    message = read_message(turns.message)
    serve = _serve_with_environment if message.env else _serve
    try:
        if resident.info.is_durable:
            cancellation.accept(is_actor=True)
        reply = serve(resident, message)
    finally:
        if cancellation.reject() is not None:
            _undo(resident, message)
    del message  # Only the objects that the actor has kept are copied.
    resident.keep_objects()
    if backend.next_due() is not None:
        backend.run_jobs()
    has_calls = backend.has_running_calls()
    if (has_calls or resident.inboxes) and not resident.runner.has_started_all():
        resident.resume_later()
    resident.alarms.end_turn(has_calls)
    _faasm.write_output(reply)
    return 0


def _undo(resident: Resident, message: Message) -> NoReturn:
    """Aborts the turn of a method that was interrupted, since it may have left its changes incomplete."""
    text = f"the call of {resident.info.class_name}.{message.method} was cancelled and did not return within 5 s"
    print(f"faasm: warning: {text}, so its changes to the actor's variables are undone", file=sys.stderr)
    resident.console.finish_call()
    raise CallCancelledError(text) from None


def _create(spec: Spec) -> Resident:
    resident = Resident(spec, restarts=0)
    resident.keep_objects()
    if resident.original and not spec.info.is_durable:
        resident.store_restart_record()
    return resident


def _recreate() -> Resident | None:
    """Restarts a volatile actor that has lost its memory, if it has restarts left."""
    if not (value := read_value(_session.backend(), spec_key(_faasm.actor_key()))):
        return None
    record = RestartRecord.decode(value)
    spec: Spec = pickle.loads(record.original)
    restarts = _faasm.actor_generation() - record.first_generation
    return Resident(spec, restarts) if restarts <= spec.info.max_restarts else None


def _reject() -> bytes:
    key = _faasm.actor_key()
    delete_value(_session.backend(), spec_key(key))
    _faasm.actor_delete()
    error = ActorDiedError(f"the actor {key} has exited or lost its node, and has no restarts left")
    return Reply(values.Failure(values.Pickled(pickle.dumps(error, 5)), str(error), "", is_own=False)).encode()


def _serve_with_environment(resident: Resident, message: Message) -> bytes:
    previous = os.environ.copy()
    os.environ.update(message.env)
    try:
        return _serve(resident, message)
    finally:
        for name, _ in message.env:
            os.environ.pop(name, None)
        os.environ.update((name, previous[name]) for name, _ in message.env if name in previous)


def _serve(resident: Resident, message: Message) -> bytes:
    """Runs a call of a serial actor. Its retries run here too, so that no later call overtakes them."""
    writer = None if message.stream is None else resident.stream_writer(message)
    for attempt in itertools.count():
        try:
            if resident.has_woken:
                waking.wake(resident, message)
            result = resident.call(message)
            if writer is not None:
                with contextlib.closing(result):
                    result = writer.run(itertools.takewhile(lambda _: not resident.is_cancelled(), result))
            if resident.is_exiting or resident.has_crashed:
                raise ActorExit
            reply = resident.reply(message, result)
            return reply if isinstance(reply, bytes) else resident.postpone(reply)
        except (ActorExit, SystemExit) as request:
            error = resident.on_exit(request)
            if resident.death is not None or attempt >= message.retries:
                return resident.failure(message, error)
        except BaseException as error:  # noqa: BLE001 - The caller re-raises it.
            if attempt >= message.retries or not resident.is_retried(message, error):
                return resident.failure(message, error)
        if writer is not None:
            writer.rewind()
    raise AssertionError("the attempts are unbounded")


def faasm_save() -> bytes:
    """Pickles the actor, for an upgrade, or because a thread or a mapping prevents an image of its memory."""
    global _obstacle
    resident = context.resident
    if resident is None:
        return EMPTY_ACTOR
    instance = None
    if not (_obstacle and _thread._count()):
        try:
            instance = saving.by_value(_capture(resident).to_stored())
            _obstacle = ""
        except Exception as error:
            if resident.must_be_saved or not resident.info.is_durable:
                raise
            # A program from Ray may keep a thread, and expects no durability.
            _obstacle = f"the actor {resident.info.class_name} cannot be pickled ({error})"
            if _thread._count():
                text = f"{_obstacle} and has threads, so it will not survive its node; set durable=False"
                warnings.warn(text, RuntimeWarning, stacklevel=1)
    return SavedActor(
        spec=resident.spec,
        alarms=resident.alarms,
        original=resident.original,
        restarts=resident.restarts,
        has_other_handles=resident.has_other_handles,
        instance=instance,
        obstacle=_obstacle,
        snapshot_id=_SNAPSHOT_ID,
        temporary_file=waking.temporary_file() or resident.lost_temporary_file,
    ).encode()


def _capture(resident: Resident) -> SavedInstance:
    numpy = sys.modules.get("numpy.random")
    return SavedInstance(
        instance=resident.instance,
        death=resident.death,
        retry_exceptions=resident.retry_exceptions,
        random_state=random.getstate(),
        numpy_random_state=numpy and numpy.get_state(),
        variables=own_modules.changed(),
        thread_count=_thread._count(),
    )


def faasm_load(data: bytes) -> None:
    """Is the inverse of `faasm_save`."""
    if (saved := SavedActor.decode(data)) is None:
        return
    if saved.instance is None and saved.snapshot_id != _SNAPSHOT_ID:
        raise SerializationError(saved.obstacle)
    resident = Resident(saved.spec, saved.restarts)
    resident.alarms = saved.alarms
    resident.original = saved.original
    resident.lost_temporary_file = saved.temporary_file
    resident.has_other_handles = saved.has_other_handles
    if saved.instance is not None:
        worker.enter(saved.spec.request.context)
        classes.filled.clear()  # The saved classes are newer than those in the context.
        _restore(resident, SavedInstance.from_stored(saved.instance.load()))
    elif resident.is_last_life():
        resident.death = ActorDiedError(f"{saved.obstacle}, so it was lost with its node")
    else:
        resident.restart()


def _restore(resident: Resident, saved: SavedInstance) -> None:
    resident.instance = saved.instance
    resident.has_woken = True
    resident.death = saved.death
    resident.retry_exceptions = saved.retry_exceptions
    for variable in saved.variables:
        setattr(*variable)
    if saved.thread_count:
        text = f"the actor {resident.info.class_name} has moved with its variables, but without its running threads"
        warnings.warn(text, RuntimeWarning, stacklevel=1)
    random.setstate(saved.random_state)
    if saved.numpy_random_state:
        sys.modules["numpy.random"].set_state(saved.numpy_random_state)
