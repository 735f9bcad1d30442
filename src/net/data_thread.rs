//! The thread of the data plane. However much it has to encrypt and copy, no task of the control
//! runtime queues behind that.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use futures_util::future::BoxFuture;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The handle, which the endpoint and its connections hold too. The thread ends with the last of
/// them, or with the control runtime.
#[derive(Debug)]
pub(super) struct DataThread {
    runtime: Handle,
    control: Handle,
    _in_use: oneshot::Sender<()>,
}

impl DataThread {
    /// Starts the thread.
    pub(super) fn start(control: &Handle) -> io::Result<Arc<Self>> {
        let its = Builder::new_current_thread().enable_all().build()?;
        let runtime = its.handle().clone();
        let (running, stopped) = oneshot::channel();
        let thread =
            std::thread::Builder::new().name("faasm-data".to_owned()).spawn(move || {
                let _ = its.block_on(stopped);
            })?;
        let guard = DataThreadGuard(Some((running, thread)));
        let (in_use, unused) = oneshot::channel();
        control.spawn(async move {
            let _ = unused.await;
            drop(guard);
        });
        Ok(Arc::new(Self { runtime, control: control.clone(), _in_use: in_use }))
    }

    /// Runs a task here, but within the control runtime: that has its timers, and what it spawns.
    pub(super) fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let control = self.control.clone();
        self.runtime.spawn(async move {
            let mut task = pin!(task);
            poll_fn(|cx| {
                let _within = control.enter();
                task.as_mut().poll(cx)
            })
            .await;
        });
    }
}

impl quinn::Runtime for DataThread {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _within = self.runtime.enter();
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, driver: BoxFuture<'static, ()>) {
        self.runtime.spawn(driver);
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let _within = self.runtime.enter();
        TokioRuntime.wrap_udp_socket(socket)
    }
}

/// Ends the thread when it is dropped. The control runtime drops its tasks before its timers, which
/// the thread's tasks must not outlive.
struct DataThreadGuard(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Drop for DataThreadGuard {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            let _ = thread.join();
        }
    }
}
