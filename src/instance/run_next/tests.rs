//! Tests of the run-next executor. Guests are plain futures, and each assigned guest gets a tokio
//! task.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{OnceLock, Weak, mpsc};

use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

struct RunNextFixture {
    executor: Arc<RunNextExecutor>,
    assigned: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl RunNextFixture {
    fn new() -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let all = Arc::new(OnceLock::<Weak<RunNextExecutor>>::new());
        let assigned = Arc::new(AtomicUsize::new(0));
        let (known, count, workers) = (all.clone(), assigned.clone(), runtime.handle().clone());
        let assign = move |guests| {
            count.fetch_add(1, Ordering::SeqCst);
            let all = known.get().and_then(Weak::upgrade).unwrap();
            workers.spawn(async move { all.run(guests).await });
        };
        let executor = RunNextExecutor::new(runtime.handle().clone(), Box::new(assign));
        all.get_or_init(|| Arc::downgrade(&executor));
        Self { executor, assigned, _runtime: runtime }
    }

    /// Runs a guest to its result.
    fn run<T: Send + 'static>(&self, guest: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, receiver) = mpsc::channel();
        self.executor.start(Box::pin(async move { sender.send(guest.await).unwrap() }));
        receiver.recv_timeout(TIMEOUT).unwrap()
    }
}

/// Starts a guest, as `chain_call` does.
fn chain<T: Send + 'static>(
    executor: &RunNextExecutor,
    guest: impl Future<Output = T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    executor.start(Box::pin(async move { drop(sender.send(guest.await)) }));
    receiver
}

#[test]
fn short_calls_that_are_awaited_at_once_need_no_task() {
    const CALLS: usize = 1_000;
    let fixture = RunNextFixture::new();
    let all = fixture.executor.clone();
    fixture.run(async move {
        for call in 0..CALLS {
            assert_eq!(chain(&all, async move { call }).await, Ok(call));
        }
    });
    // Only calls at the end of a slice get a task.
    assert!(fixture.assigned.load(Ordering::SeqCst) < CALLS / 2);
}

#[test]
fn two_calls_of_one_guest_run_at_the_same_time() {
    let fixture = RunNextFixture::new();
    let all = fixture.executor.clone();
    let started = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
    let meets = move |me: usize| {
        let started = started.clone();
        async move {
            started[me].store(true, Ordering::SeqCst);
            let until = Instant::now() + TIMEOUT / 2;
            while !started[1 - me].load(Ordering::SeqCst) && Instant::now() < until {
                std::thread::yield_now();
            }
            started[1 - me].load(Ordering::SeqCst)
        }
    };
    let met = fixture.run(async move {
        let (first, second) = (chain(&all, meets(0)), chain(&all, meets(1)));
        (first.await, second.await)
    });
    assert_eq!(met, (Ok(true), Ok(true)));
}

#[test]
fn a_call_that_waits_or_panics_does_not_hold_up_its_caller() {
    let fixture = RunNextFixture::new();
    let all = fixture.executor.clone();
    fixture.run(async move {
        let ((ask, asked), (answer, answered)) = (oneshot::channel(), oneshot::channel::<u8>());
        let waits = chain(&all, async move {
            ask.send(()).unwrap();
            answered.await.unwrap()
        });
        asked.await.unwrap();
        answer.send(7).unwrap();
        assert_eq!(waits.await, Ok(7));
        assert!(chain::<()>(&all, async { panic!("simulated bug") }).await.is_err());
    });
    let until = Instant::now() + TIMEOUT;
    while fixture.executor.queue.has_waiting() {
        assert!(Instant::now() < until, "a completed guest is still counted as waiting");
        std::thread::yield_now();
    }
}

#[test]
fn a_worker_without_work_receives_what_its_guest_waits_for() {
    let fixture = RunNextFixture::new();
    let (answer, answered) = oneshot::channel();
    let answer = parking_lot::Mutex::new(Some(answer));
    fixture.executor.set_network_poller(Box::new(move |_, done| {
        answer.lock().take().map(|answer| answer.send(std::thread::current().id()));
        done()
    }));
    let (receiver, runner) =
        fixture.run(async move { (answered.await.unwrap(), std::thread::current().id()) });
    assert_eq!(receiver, runner);
}
