//! A data-plane executor. It runs the QUIC drivers of one connection to each peer, and the
//! receivers of their messages, as tasks that one thread at a time polls.
//!
//! Waking a thread takes longer than sending a small message, so any thread may drive the executor:
//! a sender transmits its own packet, and an idle worker busy-polls the socket. The dedicated
//! thread `faasm-data` does the remaining work, which includes nearly all bulk transfers.
//!
//! | file | purpose |
//! |---|---|
//! | `tasks.rs` | the run queue, and which thread polls it |
//! | `socket.rs` | the UDP socket, and whether it wakes the dedicated thread |
//! | `batch.rs` | larger segmented sends |
//! | `receiver.rs` | busy-polling by other threads |
//! | `load.rs` | how busy the dedicated thread is |
//! | `timers.rs` | QUIC's timers |
//! | `poller.rs` | the epoll instance on which the dedicated thread sleeps |

mod batch;
mod load;
mod poller;
mod receiver;
mod socket;
mod tasks;
mod timers;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_telemetry::allocator::ReleaseSchedule;
use futures_util::future::BoxFuture;
use quinn::{AsyncTimer, AsyncUdpSocket};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use load::ThreadLoad;
use poller::ExecutorPoller;
pub use receiver::PacketReceiver;
use socket::DataPlaneSocket;
pub(super) use tasks::DirectSendGuard;
use tasks::{ExecutorTaskKind, ExecutorTasks};
use timers::ExecutorTimers;

/// How long tasks run before the socket and the timers are checked again.
const TIME_SLICE: Duration = Duration::from_micros(50);
/// A message adds this to an executor's activity, and each decay divides the activity by it. A single
/// message therefore counts until the second decay.
const MESSAGE_WEIGHT: u32 = 16;

/// The handle to the executor, which the endpoint and its connections also hold. The thread exits
/// when the last handle is dropped or the control runtime shuts down.
pub(super) struct DataPlaneExecutor {
    parts: Arc<ExecutorParts>,
    control: Handle,
    _in_use: oneshot::Sender<()>,
}

struct ExecutorParts {
    poller: Arc<ExecutorPoller>,
    tasks: Arc<ExecutorTasks>,
    timers: Arc<ExecutorTimers>,
    /// Owned by the endpoint, so that dropping the endpoint frees the port.
    socket: OnceLock<Weak<DataPlaneSocket>>,
    /// A decaying count of messages, by which waiting threads choose the executors to busy-poll.
    activity: AtomicU32,
    /// Set by the dedicated thread.
    load: OnceLock<Option<ThreadLoad>>,
}

impl DataPlaneExecutor {
    /// Starts the dedicated thread.
    pub(super) fn start(control: &Handle) -> io::Result<Arc<Self>> {
        let poller = Arc::new(ExecutorPoller::new()?);
        let parts = Arc::new(ExecutorParts {
            tasks: ExecutorTasks::new(poller.clone()),
            timers: ExecutorTimers::new(poller.clone()),
            socket: OnceLock::new(),
            activity: AtomicU32::new(MESSAGE_WEIGHT),
            load: OnceLock::new(),
            poller,
        });
        let thread_parts = parts.clone();
        let thread = std::thread::Builder::new().name("faasm-data".to_owned());
        let thread = thread.spawn(move || thread_parts.run_thread())?;
        let guard = ExecutorThreadGuard(parts.clone(), Some(thread));
        let (in_use, unused) = oneshot::channel();
        control.spawn(async move {
            let _ = unused.await;
            drop(guard);
        });
        Ok(Arc::new(Self { parts, control: control.clone(), _in_use: in_use }))
    }

    pub(super) fn control(&self) -> &Handle {
        &self.control
    }

    /// Spawns a task that is polled in the context of the control runtime, which provides its
    /// timers and runs the tasks that it spawns.
    pub(super) fn spawn_service(&self, task: impl Future<Output = ()> + Send + 'static) {
        let control = self.control.clone();
        let in_context = async move {
            let mut task = pin!(task);
            poll_fn(|cx| {
                let _context = control.enter();
                task.as_mut().poll(cx)
            })
            .await;
        };
        self.parts.tasks.spawn(ExecutorTaskKind::Service, Box::pin(in_context));
    }

    /// Grants the right to write to a connection and transmit its packets, if the executor is idle.
    pub(super) fn try_direct_send(&self) -> Option<DirectSendGuard<'_>> {
        self.parts.tasks.try_direct_send()
    }

    /// Records a message of the kind for which threads busy-poll.
    pub(super) fn mark_active(&self) {
        // The count is only a hint, so a concurrent update may be lost.
        let activity = self.parts.activity().saturating_add(MESSAGE_WEIGHT);
        self.parts.activity.store(activity, Ordering::Relaxed);
    }

    /// Called periodically, so that an idle executor is no longer busy-polled.
    pub(super) fn decay_activity(&self) {
        self.parts.activity.store(self.parts.activity() / MESSAGE_WEIGHT, Ordering::Relaxed);
    }

    /// How long the dedicated thread has run or waited for a core, if that is known.
    pub(super) fn busy_time(&self) -> Option<Duration> {
        self.parts.load.get()?.as_ref()?.runnable_time()
    }

    pub(super) fn has_segmentation_offload(&self) -> bool {
        self.parts.socket().is_some_and(|socket| socket.max_transmit_segments() > 1)
    }
}

impl ExecutorParts {
    fn activity(&self) -> u32 {
        self.activity.load(Ordering::Relaxed)
    }

    fn socket(&self) -> Option<Arc<DataPlaneSocket>> {
        self.socket.get()?.upgrade()
    }

    /// The main loop of the dedicated thread.
    fn run_thread(&self) {
        self.load.get_or_init(ThreadLoad::of_current_thread);
        let mut release = ReleaseSchedule::starting_at(Instant::now());
        while !self.tasks.is_stopped() {
            // QUIC's keep-alive timers also wake an idle thread.
            release.release_if_due(Instant::now());
            let mut events = self.poller.wait(self.timers.prepare_sleep());
            let driver = self.tasks.enter();
            loop {
                self.socket().inspect(|socket| socket.dispatch(events));
                self.timers.fire(Instant::now());
                if !driver.run(TIME_SLICE) {
                    break;
                }
                events = self.poller.wait(Some(Duration::ZERO));
            }
        }
        self.tasks.drop_all();
    }
}

impl std::fmt::Debug for DataPlaneExecutor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataPlaneExecutor").finish_non_exhaustive()
    }
}

impl quinn::Runtime for DataPlaneExecutor {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(self.parts.timers.timer(at))
    }

    fn spawn(&self, driver: BoxFuture<'static, ()>) {
        self.parts.tasks.spawn(ExecutorTaskKind::Transport, driver);
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let socket = Arc::new(DataPlaneSocket::new(socket, self.parts.poller.clone())?);
        let first = self.parts.socket.set(Arc::downgrade(&socket));
        first.map_err(|_| io::Error::other("the executor already has a socket"))?;
        self.spawn(Box::pin(DataPlaneSocket::run_flusher(Arc::downgrade(&socket))));
        Ok(socket)
    }
}

/// Stops and joins the thread when dropped. A task on the control runtime owns this guard: that
/// runtime drops its tasks before its timers, which the executor's tasks must not outlive.
struct ExecutorThreadGuard(Arc<ExecutorParts>, Option<JoinHandle<()>>);

impl Drop for ExecutorThreadGuard {
    fn drop(&mut self) {
        self.0.tasks.stop();
        if let Some(thread) = self.1.take() {
            let _ = thread.join();
        }
    }
}
