//! The threads that serve client connections. They are separate from the control runtime, so that a
//! flood of requests cannot delay a heartbeat. Guests never run on them.
//!
//! A connection stays on one thread, because threads that share their tasks wake each other for
//! most requests.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// There is one thread per two cores, up to this limit, because they share the node's call tree.
const MAX_THREADS: usize = 8;

/// The connection threads, which exit when this is dropped.
pub struct HttpThreads {
    threads: Vec<HttpThread>,
    /// The control runtime.
    pub control: Handle,
}

struct HttpThread {
    runtime: Handle,
    /// Each connection holds a clone, so the reference count measures the load.
    connections: Arc<()>,
    _shutdown: oneshot::Sender<()>,
}

impl HttpThreads {
    pub fn start(control: Handle) -> io::Result<Self> {
        let cores = faasm_util::cores::available();
        let threads = (0..(cores / 2).clamp(1, MAX_THREADS)).map(|_| HttpThread::start());
        let threads: Vec<HttpThread> = threads.collect::<io::Result<_>>()?;
        for thread in &threads {
            faasm_telemetry::allocator::release_periodically(&thread.runtime, &control);
        }
        Ok(Self { threads, control })
    }

    /// Serves a connection on the least loaded thread. The future is polled in the control
    /// runtime's context, so its timers and spawned tasks belong to that runtime.
    pub fn serve<F: Future<Output = ()> + Send + 'static>(
        &self,
        stream: TcpStream,
        tasks: &mut JoinSet<()>,
        serve: impl FnOnce(TcpStream) -> F,
    ) -> io::Result<()> {
        let least_loaded =
            self.threads.iter().min_by_key(|thread| Arc::strong_count(&thread.connections));
        let thread = least_loaded.ok_or(io::ErrorKind::NotFound)?;
        let stream = stream.into_std()?;
        let stream = {
            let _io_context = thread.runtime.enter();
            TcpStream::from_std(stream)?
        };
        let (control, load) = (self.control.clone(), thread.connections.clone());
        let mut served = Box::pin(serve(stream));
        let task = poll_fn(move |cx| {
            let (_context, _load) = (control.enter(), &load);
            served.as_mut().poll(cx)
        });
        tasks.spawn_on(task, &thread.runtime);
        Ok(())
    }
}

impl HttpThread {
    fn start() -> io::Result<Self> {
        let (shutdown, on_shutdown) = oneshot::channel();
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        // The runtime is built on its own thread, because after an error it could not be dropped
        // inside another runtime.
        std::thread::Builder::new().name("faasm-http".into()).spawn(move || {
            match Builder::new_current_thread().enable_io().build() {
                Ok(runtime) => {
                    let _ = sender.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(on_shutdown);
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        })?;
        let handle = receiver.recv().map_err(io::Error::other)??;
        Ok(Self { runtime: handle, connections: Arc::default(), _shutdown: shutdown })
    }
}
