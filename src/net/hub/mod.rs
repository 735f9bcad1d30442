//! The data-plane executor. It runs the QUIC drivers for all peers, and the receivers of their
//! messages, as tasks that one thread at a time polls.
//!
//! Waking a thread takes longer than sending a small message, so any thread may drive the executor:
//! a sender transmits its own packet, and an idle worker busy-polls the socket. The dedicated
//! thread `faasm-data` does the remaining work, which includes nearly all bulk transfers.
//!
//! | file | purpose |
//! |---|---|
//! | `tasks.rs` | the run queue, and which thread polls it |
//! | `socket.rs` | the UDP socket, and whether it wakes the dedicated thread |
//! | `timers.rs` | QUIC's timers |
//! | `poller.rs` | the epoll instance on which the dedicated thread sleeps |

mod poller;
mod socket;
mod tasks;
mod timers;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use quinn::{AsyncTimer, AsyncUdpSocket};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use poller::HubPoller;
use socket::HubSocket;
pub(super) use tasks::SendTurn;
use tasks::{HubTaskKind, HubTasks};
use timers::HubTimers;

/// How long tasks run before the socket and the timers are checked again.
const SLICE: Duration = Duration::from_micros(50);

/// The handle to the executor, which the endpoint and its connections also hold. The thread exits
/// when the last handle is dropped or the control runtime shuts down.
pub(super) struct DataHub {
    parts: Arc<HubParts>,
    control: Handle,
    _in_use: oneshot::Sender<()>,
}

struct HubParts {
    poller: Arc<HubPoller>,
    tasks: Arc<HubTasks>,
    timers: Arc<HubTimers>,
    /// Owned by the endpoint, so that dropping the endpoint frees the port.
    socket: OnceLock<Weak<HubSocket>>,
}

impl DataHub {
    /// Starts the dedicated thread.
    pub(super) fn start(control: &Handle) -> io::Result<Arc<Self>> {
        let poller = Arc::new(HubPoller::new()?);
        let parts = Arc::new(HubParts {
            tasks: HubTasks::new(poller.clone()),
            timers: HubTimers::new(poller.clone()),
            socket: OnceLock::new(),
            poller,
        });
        let served = parts.clone();
        let thread = std::thread::Builder::new().name("faasm-data".to_owned());
        let guard = HubThreadGuard(parts.clone(), Some(thread.spawn(move || served.serve())?));
        let (in_use, unused) = oneshot::channel();
        control.spawn(async move {
            let _ = unused.await;
            drop(guard);
        });
        Ok(Arc::new(Self { parts, control: control.clone(), _in_use: in_use }))
    }

    /// The control runtime.
    pub(super) fn control(&self) -> &Handle {
        &self.control
    }

    /// Spawns a task that is polled in the context of the control runtime, which provides its
    /// timers and runs the tasks that it spawns.
    pub(super) fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let control = self.control.clone();
        let within = async move {
            let mut task = pin!(task);
            poll_fn(|cx| {
                let _within = control.enter();
                task.as_mut().poll(cx)
            })
            .await;
        };
        self.parts.tasks.spawn(HubTaskKind::Service, Box::pin(within));
    }

    /// Grants the right to write to a connection and transmit its packets, if the executor is idle.
    pub(super) fn send_turn(&self) -> Option<SendTurn<'_>> {
        self.parts.tasks.send_turn()
    }

    pub(super) fn receiver(&self) -> PacketReceiver {
        PacketReceiver(self.parts.clone())
    }
}

/// Lets a thread that waits for a message from another node busy-poll the socket itself.
#[derive(Clone)]
pub struct PacketReceiver(Arc<HubParts>);

impl PacketReceiver {
    /// Busy-polls the socket until `done` returns true or `until` passes, and returns whether
    /// `done` did. The deadline must be short, because the dedicated thread does not read the
    /// socket meanwhile.
    ///
    /// The receivers of all services may run on this thread, so it must not hold any lock that they
    /// take.
    pub fn receive_until(&self, until: Instant, mut done: impl FnMut() -> bool) -> bool {
        let socket = self.0.socket();
        let attendant = self.0.tasks.attend();
        let _reads = socket.as_deref().map(HubSocket::read_elsewhere);
        loop {
            socket.as_deref().inspect(|socket| socket.may_read());
            attendant.try_run(SLICE);
            if done() {
                // Transmit anything that `done` has queued.
                attendant.try_run(SLICE);
                return true;
            }
            if Instant::now() >= until {
                return false;
            }
        }
    }
}

impl HubParts {
    fn socket(&self) -> Option<Arc<HubSocket>> {
        self.socket.get()?.upgrade()
    }

    /// The main loop of the dedicated thread.
    fn serve(&self) {
        while !self.tasks.are_stopped() {
            let mut events = self.poller.wait(self.timers.sleep());
            let attendant = self.tasks.attend();
            loop {
                self.socket().inspect(|socket| socket.notice(events));
                self.timers.fire(Instant::now());
                if !attendant.run(SLICE) {
                    break;
                }
                events = self.poller.wait(Some(Duration::ZERO));
            }
        }
        self.tasks.drop_all();
    }
}

impl std::fmt::Debug for DataHub {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataPlaneExecutor").finish_non_exhaustive()
    }
}

impl quinn::Runtime for DataHub {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(self.parts.timers.timer(at))
    }

    fn spawn(&self, driver: BoxFuture<'static, ()>) {
        self.parts.tasks.spawn(HubTaskKind::Transport, driver);
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let socket = Arc::new(HubSocket::new(socket, self.parts.poller.clone())?);
        let first = self.parts.socket.set(Arc::downgrade(&socket));
        first.map_err(|_| io::Error::other("the data plane already has a socket"))?;
        Ok(socket)
    }
}

/// Stops and joins the thread when dropped. A task on the control runtime owns this guard: that
/// runtime drops its tasks before its timers, which the executor's tasks must not outlive.
struct HubThreadGuard(Arc<HubParts>, Option<JoinHandle<()>>);

impl Drop for HubThreadGuard {
    fn drop(&mut self) {
        self.0.tasks.stop();
        if let Some(thread) = self.1.take() {
            let _ = thread.join();
        }
    }
}
