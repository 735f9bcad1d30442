//! Writes the Raft log on a dedicated thread. An fsync can take seconds on a busy machine, and must
//! not delay heartbeats or session renewals. Writes that queue up during one fsync share the next
//! (group commit).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::log::{DiskError, DiskWrite, RaftDisk};
use crate::metrics;

/// The maximum number of writes performed before the driver is notified.
const MAX_BATCH_WRITES: usize = 1024;
/// A batch that takes longer is logged, to help diagnose a slow cluster.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_secs(1);

/// Storage that performs writes synchronously.
pub trait BlockingStore: Send + 'static {
    /// Performs one write. With `sync`, this write and all earlier ones are durable on return. A
    /// snapshot is always synced.
    fn perform_write(&mut self, write: &DiskWrite, sync: bool) -> Result<(), DiskError>;
}

/// Called after each batch of writes, whether it succeeded or failed.
pub type DurableNotify = Box<dyn Fn() + Send>;

pub struct DiskThread {
    queue: Option<Sender<(u64, DiskWrite)>>,
    submitted: u64,
    progress: Arc<DiskProgress>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct DiskProgress {
    state: Mutex<DiskThreadState>,
    changed: Condvar,
}

#[derive(Default)]
struct DiskThreadState {
    durable: u64,
    failed: Option<DiskError>,
}

impl DiskThread {
    /// Starts a thread that writes to `store`.
    pub fn start(store: impl BlockingStore, notify: DurableNotify) -> Result<Self, DiskError> {
        let (queue, writes) = channel();
        let progress = Arc::<DiskProgress>::default();
        let thread_progress = progress.clone();
        let work = move || {
            let work =
                || DiskWorker { store, progress: thread_progress.clone(), notify }.run(&writes);
            // After a panic it is unknown what is durable.
            if catch_unwind(AssertUnwindSafe(work)).is_err() {
                thread_progress.fail(thread_panicked());
            }
        };
        let thread = std::thread::Builder::new().name("faasm-raft-disk".into()).spawn(work);
        let thread = thread.map_err(|error| DiskError::io("starting the disk thread", error))?;
        Ok(Self { queue: Some(queue), submitted: 0, progress, thread: Some(thread) })
    }
}

fn thread_panicked() -> DiskError {
    DiskError::io("writing the log", "the disk thread panicked; see stderr")
}

impl RaftDisk for DiskThread {
    fn submit(&mut self, sequence: u64, write: DiskWrite) -> Result<(), DiskError> {
        if write.needs_sync() {
            self.submitted = sequence;
        }
        let sent = self.queue.as_ref().is_some_and(|queue| queue.send((sequence, write)).is_ok());
        if sent { Ok(()) } else { self.durable().and_then(|_| Err(thread_panicked())) }
    }

    fn durable(&mut self) -> Result<u64, DiskError> {
        self.progress.state.lock().durable()
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        let mut state = self.progress.state.lock();
        while state.durable()? < self.submitted {
            self.progress.changed.wait(&mut state);
        }
        Ok(())
    }
}

impl Drop for DiskThread {
    /// Waits for all submitted writes, so that the log can be reopened afterwards.
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            // The thread exits once the queue is closed, and has already reported any panic.
            let _ = thread.join();
        }
    }
}

impl DiskThreadState {
    fn durable(&self) -> Result<u64, DiskError> {
        self.failed.clone().map_or(Ok(self.durable), Err)
    }
}

impl DiskProgress {
    fn fail(&self, error: DiskError) {
        self.state.lock().failed.get_or_insert(error);
        self.changed.notify_all();
    }
}

struct DiskWorker<S> {
    store: S,
    progress: Arc<DiskProgress>,
    notify: DurableNotify,
}

impl<S: BlockingStore> DiskWorker<S> {
    fn run(mut self, writes: &Receiver<(u64, DiskWrite)>) {
        while let Ok(first) = writes.recv() {
            let mut batch = vec![first];
            batch.extend(writes.try_iter().take(MAX_BATCH_WRITES - 1));
            let started = Instant::now();
            let written = self.write(&batch);
            let took = started.elapsed();
            ::metrics::histogram!(metrics::DISK_SECONDS).record(took.as_secs_f64());
            if took >= SLOW_WRITE_THRESHOLD {
                tracing::warn!(?took, writes = batch.len(), "slow write to the Raft log");
            }
            if let Err(error) = written {
                self.progress.fail(error);
                return (self.notify)();
            }
            if let Some((sequence, _)) = batch.iter().rfind(|(_, write)| write.needs_sync()) {
                self.progress.state.lock().durable = *sequence;
                self.progress.changed.notify_all();
            }
            (self.notify)();
        }
    }

    fn write(&mut self, batch: &[(u64, DiskWrite)]) -> Result<(), DiskError> {
        for (at, (_, write)) in batch.iter().enumerate() {
            // Only the last write that needs a sync performs one; it covers the earlier writes.
            let syncs_later = batch[at + 1..].iter().any(|(_, later)| later.needs_sync());
            self.store.perform_write(write, write.needs_sync() && !syncs_later)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};

    use super::*;
    use crate::raft::log::LogPosition;

    /// Writes when the test allows it, and records what it wrote.
    struct GatedStore {
        open: Receiver<()>,
        written: Arc<Mutex<Vec<bool>>>,
        fails: bool,
    }

    impl BlockingStore for GatedStore {
        fn perform_write(&mut self, _: &DiskWrite, sync: bool) -> Result<(), DiskError> {
            let _ = self.open.recv();
            self.written.lock().push(sync);
            if self.fails { Err(thread_panicked()) } else { Ok(()) }
        }
    }

    type Test = (DiskThread, SyncSender<()>, Arc<Mutex<Vec<bool>>>, Receiver<()>);

    fn disk(fails: bool) -> Test {
        let (opener, open) = sync_channel(100);
        let (notifier, notified) = channel();
        let written = Arc::<Mutex<Vec<bool>>>::default();
        let gate = GatedStore { open, written: written.clone(), fails };
        let notify = Box::new(move || {
            let _ = notifier.send(());
        });
        (DiskThread::start(gate, notify).unwrap(), opener, written, notified)
    }

    fn append(sync: bool) -> DiskWrite {
        DiskWrite::Append { hard_state: None, entries: Vec::new(), sync }
    }

    #[test]
    fn submit_does_not_block_and_queued_writes_share_a_sync() {
        let (mut disk, open, written, notified) = disk(false);
        disk.submit(1, append(true)).unwrap();
        assert_eq!(disk.durable(), Ok(0), "it is not written yet, and this does not wait for it");
        open.send(()).unwrap();
        notified.recv().unwrap();
        assert_eq!(disk.durable(), Ok(1));
        // The first of these may be taken alone; the others then share one sync.
        for sequence in 2..=9 {
            disk.submit(sequence, append(true)).unwrap();
        }
        disk.submit(9, append(false)).unwrap();
        assert_eq!(disk.durable(), Ok(1));
        (0..9).for_each(|_| open.send(()).unwrap());
        disk.flush().unwrap();
        assert_eq!(disk.durable(), Ok(9));
        drop(disk);
        let syncs = written.lock().iter().filter(|sync| **sync).count();
        assert!((2..=4).contains(&syncs), "{syncs} syncs for 9 writes");
    }

    #[test]
    fn drop_flushes_submitted_writes() {
        let (mut disk, open, written, _heard) = disk(false);
        (1..=20).for_each(|sequence| disk.submit(sequence, append(true)).unwrap());
        (0..20).for_each(|_| open.send(()).unwrap());
        drop(disk);
        assert_eq!(written.lock().len(), 20);
    }

    #[test]
    fn a_failure_is_reported_and_stops_further_writes() {
        let (mut disk, open, written, notified) = disk(true);
        let at = LogPosition { index: 1, term: 1 };
        disk.submit(1, DiskWrite::Compact { snapshot: at, data: Default::default(), base: at })
            .unwrap();
        open.send(()).unwrap();
        notified.recv().unwrap();
        assert_eq!(disk.durable(), Err(thread_panicked()));
        assert_eq!(disk.flush(), Err(thread_panicked()));
        drop(open);
        while disk.submit(2, append(true)).is_ok() {
            std::thread::yield_now();
        }
        assert_eq!(written.lock().len(), 1);
    }
}
