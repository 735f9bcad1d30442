"""Actor classes behave as in Ray. With `ACTORS_ON=ray`, this runs on Ray itself."""

import asyncio
import concurrent.futures
import decimal
import functools
import importlib
import os
import pickle
import random
import sqlite3
import sys
import tempfile
import threading
import time
import unittest
from threading import Timer

if os.environ.get("ACTORS_ON") == "ray":
    import ray
else:
    import faasm as ray

queues = importlib.import_module(f"{ray.__name__}.util.queue")
errors = ray.exceptions
PATIENCE = 120
SCALE = 1
UNSET = object()
ON_RAY = ray.__name__ == "ray"


def get(futures):
    return ray.get(futures, timeout=PATIENCE)


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition should hold by now"
        time.sleep(0.02)


@ray.remote(num_cpus=0)
def call(function, *args):
    return function(*args)


class Base:
    def __init__(self, *entries):
        self.entries = list(entries)

    def add(self, entry):
        self.entries.append(entry)
        return len(self.entries)

    def read(self):
        return self.entries

    def apply(self, function, *args):
        return function(self, *args)

    def gather(self, futures):
        return get(futures)

    def add_or_crash(self, crash):
        return crash(1) if len(self.entries) == 2 else self.add(None)

    @ray.method(num_returns=2)
    def pair(self):
        return 1, 2

    def items(self, count):
        yield from (number for number in range(count))  # Ray needs `send`.


@ray.remote
class Log(Base):
    def count_down(self, count):
        self.add(count)
        if count:
            ray.get_runtime_context().current_actor.count_down.remote(count - 1)

    @ray.method(max_task_retries=2, retry_exceptions=[KeyError])
    def fail(self, kind):
        raise kind(self.add(None))


@ray.remote
class Signal(Base):
    def __init__(self):
        super().__init__()
        self.event = asyncio.Event()

    def send(self):
        self.event.set()

    async def wait(self):
        self.add("waiting")
        try:
            await self.event.wait()
        except asyncio.CancelledError:
            self.add("cancelled")
            raise

    async def forward(self, log):
        return await asyncio.gather(log.add.remote(0), call.remote(abs, -5))

    async def later(self, log):
        asyncio.get_running_loop().call_later(0.05, log.add.remote, "later")

    async def stream(self):
        yield 1
        await self.event.wait()
        yield 2


def crash(status):
    os._exit(status)


@functools.cache
def shared(cls=Log):
    """An actor for the tests that do not depend on its state."""
    return cls.remote()


class Serial(unittest.TestCase):
    def test_an_actor_is_one_process(self):
        @ray.remote
        class Worker:
            seen = []  # noqa: RUF012

            def __init__(self):
                global SCALE
                SCALE = 10
                random.seed(7)
                decimal.getcontext().prec = 3
                self.best, self.file = UNSET, tempfile.TemporaryFile()  # noqa: SIM115
                self.database = sqlite3.connect(":memory:")
                self.database.execute("create table calls (number)")

            def step(self):
                self.seen.append(self.file.write(b"x"))
                rows = self.database.execute("insert into calls values (1)").lastrowid
                third = str(decimal.Decimal(1) / 3)
                return SCALE, self.best is UNSET, third, random.random(), {len(self.seen), self.file.tell(), rows}

        worker, generator = Worker.remote(), random.Random(7)
        expected = [(10, True, "0.333", generator.random(), {count}) for count in (1, 2, 3)]
        self.assertEqual(get([worker.step.remote() for _ in range(3)]), expected)

    @unittest.skipIf(ON_RAY, "Ray 2.61 waits for the number of the cancelled call")
    def test_calls_keep_their_order_around_incomplete_failed_and_cancelled_ones(self):
        log, signal = Log.remote(), Signal.remote()
        log.add.remote(signal.wait.remote())
        cancelled, failed = log.add.remote(signal.wait.remote()), log.add.remote(call.remote(divmod, 1, 0))
        futures = [log.add.remote(number) for number in range(300)]
        ray.cancel(cancelled)
        self.assertRaises(errors.TaskCancelledError, get, cancelled)
        signal.send.remote()
        self.assertEqual(get(futures), list(range(2, 302)))
        self.assertRaises(ZeroDivisionError, get, failed)

    def test_an_actor_calls_itself_without_a_limit(self):
        log = Log.remote()
        log.count_down.remote(99)
        eventually(lambda: len(get(log.read.remote())) == 100)

    def test_the_calls_of_a_task_leave_while_it_runs(self):
        log = Log.remote()
        task = call.remote(lambda log: [*map(log.add.remote, range(3)), time.sleep(PATIENCE)], log)
        eventually(lambda: get(log.read.remote()) == [0, 1, 2])
        ray.cancel(task)

    def test_a_call_that_waits_for_its_argument_leaves_after_its_sender_has_replied(self):
        sender, log, signal = shared(), Log.remote(), Signal.remote()
        get(sender.apply.remote(lambda _: log.add.remote(signal.wait.remote()) and None))
        signal.send.remote()
        eventually(lambda: get(log.read.remote()) == [None])

    def test_tasks_and_actors_create_actors_and_pass_handles(self):
        self.assertEqual(get(call.remote(lambda: get(Log.remote(1).read.remote()))), [1])
        parent = shared()
        child = get(parent.apply.remote(lambda _: Log.remote(2)))
        self.assertEqual(get(pickle.loads(pickle.dumps(child)).read.remote()), [2])

    def test_several_results_generators_and_large_values(self):
        for actor in (shared(), shared(Signal)):
            self.assertEqual(get(actor.pair.remote()), [1, 2])
            self.assertEqual(get(list(actor.items.remote(3))), [0, 1, 2])
            self.assertEqual(get(call.remote(len, actor.apply.remote(lambda _: bytes(2 << 20)))), 2 << 20)

    def test_only_the_listed_exceptions_are_retried(self):
        log = Log.remote()
        self.assertRaises(KeyError, get, log.fail.remote(KeyError))
        self.assertRaises(IndexError, get, log.fail.remote(IndexError))
        self.assertEqual(len(get(log.read.remote())), 4)

    def test_an_error_has_the_original_exception_as_its_cause(self):
        failed = call.remote(lambda: {}["key"])
        for future in (failed, shared().apply.remote(lambda _: {}["key"]), shared().add.remote(failed)):
            with self.assertRaises(errors.RayTaskError) as raised:
                get(future)
            self.assertIsInstance(raised.exception.cause, KeyError)
            self.assertIn("'key'", str(raised.exception.cause))

    def test_each_process_has_its_own_worker_id(self):
        actors, context = (shared(), shared(), shared(Signal)), ray.get_runtime_context()
        first, again, other = get(
            [it.apply.remote(lambda _: ray.get_runtime_context().get_worker_id()) for it in actors]
        )
        self.assertEqual((again, len({first, other, context.get_worker_id()})), (first, 3))
        self.assertIsNone(context.get_task_id())

    def test_other_callers_do_not_overtake_the_latest_calls_of_the_driver(self):
        def read(*_):
            return get(ray.get_actor("latest").read.remote())

        if not ON_RAY:  # A busy machine may need longer than a driver waits.
            mailbox = sys.modules["faasm._actors.mailbox"]
            self.addCleanup(setattr, mailbox, "_FLUSH_SECONDS", mailbox._FLUSH_SECONDS)
            mailbox._FLUSH_SECONDS = PATIENCE
        log = Log.options(name="latest").remote()
        self.addCleanup(ray.kill, log)
        for reader in (call, shared().apply):
            before = get(reader.remote(read))
            log.add.remote(1)
            log.add.remote(2)
            after = reader.remote(read)
            # The reader may also lose the race by chance.
            self.assertTrue(ON_RAY or all(it.has_arrived() for it in list(log._faasm_mailbox.calls)))
            self.assertEqual(get(after), [*before, 1, 2])

    def test_pending_calls_are_limited(self):
        log, signal = Log.options(max_pending_calls=1).remote(), Signal.remote()
        log.add.remote(signal.wait.remote())
        self.assertRaises(errors.PendingCallsLimitExceeded, log.add.remote, 0)


class Futures(unittest.TestCase):
    def test_an_actor_keeps_and_returns_an_incomplete_future_while_it_serves_other_calls(self):
        for actor in (Log.remote(), Signal.remote()):
            signal = Signal.remote()
            get(actor.add.remote([call.remote(lambda _: bytes(2 << 20), signal.wait.remote())]))
            returned = actor.apply.remote(lambda self: self.entries[0])
            self.assertEqual(get(actor.add.remote(0)), 2)
            signal.send.remote()
            self.assertEqual(get(get(returned)), [bytes(2 << 20)])

    def test_a_task_whose_future_a_method_returns_can_call_the_actor(self):
        def start(log):
            return get(get(log.apply.remote(lambda _: call.remote(lambda: get(log.add.remote(0))))))

        log = Log.remote()
        self.assertEqual((start(log), get(call.remote(start, log))), (1, 2))

    def test_a_call_continues_after_a_coroutine_has_stopped_waiting(self):
        async def main(signal):
            future = signal.wait.remote()
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(future, 0.01)
            await asyncio.gather(signal.send.remote(), future)

        asyncio.run(main(Signal.remote()))


@unittest.skipIf(ON_RAY, "Ray deadlocks, or lacks the option")
class BeyondRay(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        # Its detection takes seconds, during which the other tests run.
        log = Log.remote()
        cls.cycle = log.apply.remote(lambda _: ray.get(call.remote(lambda: ray.get(log.read.remote()))))

    def test_a_method_that_waits_for_nested_futures_starts_after_them(self):
        log = Log.remote()
        tasks = [call.remote(lambda: get(log.add.remote(0)))]
        self.assertEqual(get(log.gather.remote(tasks)), [1])

    def test_a_method_has_its_own_environment_and_its_timeout_starts_after_earlier_calls(self):
        log, signal = shared(), Signal.remote()
        log.apply.remote(lambda _: get(signal.wait.remote()))
        methods = log.apply.options(env={"COLOUR": "red"}, timeout=PATIENCE), log.apply
        futures = [method.remote(lambda _: os.getenv("COLOUR")) for method in methods]
        eventually(lambda: get(signal.read.remote()))
        self.assertFalse(futures[0].running())
        signal.send.remote()
        self.assertEqual(get(futures), ["red", None])

    def test_a_method_has_its_own_upload_options(self):
        def allocate(self):
            return self.add(0), bytearray(100 << 20)

        log = Log.remote()
        with self.assertWarnsRegex(RuntimeWarning, "runs as a task"):
            self.assertRaises(MemoryError, get, log.apply.options(memory="96MiB").remote(allocate))
            self.assertEqual(get([log.add.options(memory="96MiB").remote(1), log.read.remote()]), [2, [0, 1]])
            self.assertEqual(get(list(log.items.options(memory="96MiB").remote(2))), [0, 1])
        self.assertRaises(ray.errors.InvalidArgumentError, shared(Signal).read.options(memory="96MiB").remote)

    def test_a_method_declares_its_environment(self):
        read = ray.method(env={"COLOUR": "red"})(lambda _: os.getenv("COLOUR"))
        self.assertEqual(get(ray.remote(type("Red", (), {"read": read})).remote().read.remote()), "red")

    def test_an_unknown_id_is_an_error(self):
        for name in ("get_node_id", "get_task_id", "get_worker_id"):
            future = call.remote(lambda name: getattr(ray.get_runtime_context(), name)(), name)
            self.assertRaisesRegex(ray.errors.NotSupportedError, name, get, future)

    def test_both_spellings_of_a_timer_select_the_interpreter_with_threads(self):
        for function in (lambda: threading.Timer, lambda: Timer):
            self.assertIn("<threads>", ray.put(function).dependencies)

    def test_waiting_in_a_cycle_through_a_task_is_detected(self):
        self.assertRaises(ray.errors.DeadlockError, get, self.cycle)

    def test_a_changed_variable_causes_a_warning(self):
        rates = [1]
        actor = ray.remote(type("Rated", (), {"rate": lambda _: rates[0]})).remote()
        rates[0] = 2
        with self.assertWarnsRegex(RuntimeWarning, "its own copy"):
            self.assertEqual(get(actor.rate.remote()), 1)


class Lifetimes(unittest.TestCase):
    def test_a_name_belongs_to_one_actor_until_that_is_killed(self):
        named = Log.options(name="log")
        log = named.remote(1)
        self.assertRaises(ValueError, named.remote)
        self.assertEqual(ray.util.list_named_actors(), ["log"])
        self.assertRaises(ValueError, ray.get_actor, "log", namespace="other")
        self.assertEqual(get(call.remote(lambda: get(ray.get_actor("log").add.remote(2)))), 2)
        self.assertEqual(get(Log.options(name="log", get_if_exists=True).remote().read.remote()), [1, 2])
        stuck = log.apply.remote(lambda _: time.sleep(PATIENCE))
        ray.kill(log)
        for future in (stuck, log.read.remote()):
            self.assertRaises(errors.RayActorError, get, future)
        self.assertRaises(ValueError, ray.get_actor, "log")
        self.assertEqual(get(named.remote().read.remote()), [])

    def test_a_failed_constructor_fails_every_call(self):
        log = Log.remote(call.remote(divmod, 1, 0))
        for _ in range(2):
            self.assertRaisesRegex(errors.ActorDiedError, "ZeroDivisionError", get, log.read.remote())

    def test_an_actor_that_exits_is_not_restarted(self):
        for cls in (Log, Signal):
            actor = cls.options(max_restarts=1).remote()
            self.assertRaises(errors.RayActorError, get, actor.apply.remote(lambda _: ray.actor.exit_actor()))
            self.assertRaises(errors.RayActorError, get, actor.read.remote())

    def test_sys_exit_ends_an_actor(self):
        log = Log.remote()
        exited = log.apply.remote(lambda _: sys.exit(3))
        for future in (exited, log.read.remote()):
            self.assertRaises(errors.ActorDiedError, get, future)
        if not ON_RAY:
            self.assertRaisesRegex(ray.RemoteError, "SystemExit: 3", get, exited)

    def test_an_actor_that_crashes_is_constructed_again_up_to_its_limit(self):
        for cls, ending in ((Log, crash), (Log, sys.exit), (Signal, crash)):
            actor = cls.options(max_restarts=1, max_task_retries=-1).remote()
            self.assertEqual([get(actor.add_or_crash.remote(ending)) for _ in range(4)], [1, 2, 1, 2])
            self.assertTrue(
                get(actor.apply.remote(lambda _: ray.get_runtime_context().was_current_actor_reconstructed))
            )
            self.assertRaises(errors.ActorDiedError, get, actor.add_or_crash.remote(ending))

    def test_a_kill_can_restart_an_actor(self):
        log = Log.options(max_restarts=1, max_task_retries=-1).remote(1)
        get(log.add.remote(2))
        ray.kill(log, no_restart=False)
        eventually(lambda: get(log.read.remote()) == [1])

    def test_a_restart_does_not_wait_for_a_running_call(self):
        def run(_, started):
            started.add.remote(0)
            eventually(ray.get_runtime_context().is_canceled)

        log, started = Log.options(max_restarts=1).remote(), Log.remote()
        running = log.apply.remote(run, started)
        eventually(lambda: get(started.read.remote()))
        ray.kill(log, no_restart=False)
        self.assertRaises(errors.RayActorError, get, running)
        self.assertEqual(get(log.add.options(max_task_retries=-1).remote(0)), 1)

    def test_an_actor_ends_with_its_only_handle(self):
        @ray.remote
        class Polite(Base):
            def __ray_shutdown__(self):
                get(self.entries[0].add.remote("ended"))

        log = Log.remote()
        self.assertEqual(get(Polite.remote(log).add.remote(0)), 2)
        eventually(lambda: get(log.read.remote()) == ["ended"])


class Async(unittest.TestCase):
    def test_calls_overlap_and_can_be_cancelled(self):
        signal = Signal.remote()
        first, *others = [signal.wait.remote() for _ in range(20)]
        items = signal.stream.remote()
        self.assertEqual(get(next(items)), 1)
        eventually(lambda: len(get(signal.read.remote())) == 20)
        ray.cancel(first)
        eventually(lambda: "cancelled" in get(signal.read.remote()))
        signal.send.remote()
        self.assertEqual(get([*others, *items]), [None] * 19 + [2])

    def test_the_loop_awaits_futures_and_runs_between_calls(self):
        signal, log = shared(Signal), Log.remote()
        self.assertEqual(get(signal.forward.remote(log)), [1, 5])
        signal.later.remote(log)
        eventually(lambda: get(log.read.remote()) == [0, "later"])

    def test_calls_wait_for_an_async_constructor(self):
        @ray.remote
        class Slow(Base):
            async def __init__(self, divisor):
                self.entries = [1 // await asyncio.sleep(0.01, divisor)]

        self.assertEqual(get(Slow.remote(1).read.remote()), [1])
        self.assertRaises(errors.ActorDiedError, get, Slow.remote(0).read.remote())

    def test_each_group_has_its_own_limit(self):
        signal = ray.remote(concurrency_groups={"control": 1}, max_concurrency=2)(Grouped).remote()
        futures = [signal.wait.remote() for _ in range(3)]
        eventually(lambda: get(signal.count.remote()) == 2)
        self.assertEqual(get(signal.open.options(concurrency_group="control").remote()), 2)
        get(futures)


class Grouped:
    waiting, is_open = 0, False

    async def wait(self):
        self.waiting += 1
        while not self.is_open:
            await asyncio.sleep(0.01)

    @ray.method(concurrency_group="control")
    async def count(self):
        return self.waiting

    async def open(self):
        waiting, self.is_open = self.waiting, True
        return waiting


class Utilities(unittest.TestCase):
    def test_a_pool_returns_all_results(self):
        def double(actor, value):
            return actor.apply.remote(lambda _, value: 2 * value, value)

        pool = ray.util.ActorPool([shared(), shared(Signal)])
        self.assertEqual(list(pool.map(double, range(5))), [0, 2, 4, 6, 8])
        self.assertEqual(sorted(pool.map_unordered(double, range(3))), [0, 2, 4])
        idle = pool.pop_idle()
        pool.submit(double, 4)
        self.assertFalse(pool.has_free())
        pool.push(idle)
        self.assertEqual((pool.has_free(), pool.get_next(), pool.has_next()), (True, 8, False))
        self.assertRaises(StopIteration, pool.get_next)

    def test_a_queue_blocks_its_producers_and_consumers(self):
        queue = queues.Queue(maxsize=2)
        self.assertRaises(queues.Empty, queue.get, timeout=0.01)
        queue.put_nowait_batch([Base(0), Base(1)])
        self.assertRaises(queues.Full, queue.put_nowait, 2)
        consumer = call.remote(lambda queue: [queue.get().read()[0] for _ in range(5)], queue)
        for number in range(2, 5):
            queue.put(Base(number))
        self.assertEqual((get(consumer), queue.empty()), (list(range(5)), True))
        queue.shutdown()


class WithThreads(unittest.TestCase):
    def test_calls_run_on_several_threads(self):
        log = Log.remote()
        actor = get(log.apply.remote(lambda _: Log.options(max_concurrency=3).remote()))
        get(actor.apply.remote(lambda self: self.add(threading.Barrier(3))))

        def meet(self):
            self.entries[0].wait(PATIENCE)
            return get(log.add.remote(0))

        self.assertEqual(sorted(get([actor.apply.remote(meet) for _ in range(3)])), [1, 2, 3])

    def test_timers_and_threads_continue_between_calls(self):
        # A class that used the global `get` would need another deployment for tasks.
        @ray.remote
        class Timed:
            def start(self, log, get):
                threading.Timer(0.05, lambda: get(log.add.remote(0))).start()

        @ray.remote
        class Background:
            def start(self, log, get):
                self.pool = concurrent.futures.ThreadPoolExecutor()
                self.pool.submit(lambda: (time.sleep(0.05), get(log.add.remote(1))))

        # The timer comes first, because all later deployments have threads.
        log, timed, actor = Log.remote(), Timed.remote(), Background.remote()
        get(timed.start.remote(log, get))
        eventually(lambda: get(log.read.remote()) == [0])
        get(actor.start.remote(log, get))
        eventually(lambda: get(log.read.remote()) == [0, 1])


unittest.main()
