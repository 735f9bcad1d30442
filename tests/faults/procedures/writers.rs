//! One writer for each kind of data, and the record of their acknowledged writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use faasm_testkit::client::Gateways;
use faasm_testkit::wait::report_delay;
use parking_lot::Mutex;

use super::data::{Acknowledged, Client, Kind};

/// The pause between two writes to the shards, and to the registry.
const PAUSE: (Duration, Duration) = (Duration::from_millis(600), Duration::from_millis(1500));
const MAX_WRITES: usize = 900;
/// How long a healthy cluster may take to accept a write of every kind.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(90);

/// No number is used twice, even after a restore.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

pub type Acknowledgements = BTreeMap<Kind, Vec<Acknowledged>>;

/// Running writers. Dropping this stops them.
pub struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    acknowledgements: Mutex<Acknowledgements>,
    last_errors: Mutex<BTreeMap<Kind, String>>,
    stopping: AtomicBool,
}

impl Writers {
    pub fn start(
        cluster: &Arc<impl Gateways + 'static>,
        acknowledgements: Acknowledgements,
    ) -> Self {
        let shared = Arc::new(Shared {
            acknowledgements: Mutex::new(acknowledgements),
            ..Shared::default()
        });
        let spawn = |kind| {
            let (cluster, shared) = (cluster.clone(), shared.clone());
            std::thread::spawn(move || write_until_stopped(kind, &*cluster, &shared))
        };
        Self { threads: Kind::ALL.map(spawn).into(), shared }
    }

    pub fn acknowledgements(&self) -> Acknowledgements {
        self.shared.acknowledgements.lock().clone()
    }

    /// Waits until one more write of every kind has been acknowledged.
    pub fn wait_for_progress(&self) {
        let (before, deadline) = (self.acknowledgements(), Instant::now() + PROGRESS_TIMEOUT);
        for kind in Kind::ALL {
            while self.shared.acknowledgements.lock().get(&kind) == before.get(&kind) {
                let error = self.shared.last_errors.lock().get(&kind).cloned();
                assert!(Instant::now() < deadline, "{kind:?} cannot be written: {error:?}");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }

    /// Waits for the writes in flight, and returns all that were acknowledged.
    pub fn stop(&mut self) -> Acknowledgements {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            assert!(thread.join().is_ok() || std::thread::panicking(), "a writer has panicked");
        }
        self.acknowledgements()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Panics unless all these writes have taken effect. The reads go through all nodes.
pub fn check_writes(cluster: &dyn Gateways, acknowledgements: &Acknowledgements) {
    for (kind, node) in Kind::ALL.into_iter().zip(cluster.node_numbers().into_iter().cycle()) {
        let check = || kind.check(&Client { cluster, node }, &acknowledgements[&kind]);
        report_delay(&format!("the check of {kind:?}"), check);
    }
    println!("  checked {} writes", acknowledgements.values().map(Vec::len).sum::<usize>());
}

fn write_until_stopped(kind: Kind, cluster: &dyn Gateways, shared: &Shared) {
    for turn in (0..MAX_WRITES).take_while(|_| !shared.stopping.load(Ordering::Relaxed)) {
        if let Some(node) = cluster.node_numbers().into_iter().cycle().nth(turn) {
            let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
            match kind.write(&Client { cluster, node }, number) {
                Ok(write) => shared.acknowledgements.lock().entry(kind).or_default().push(write),
                Err(error) => drop(shared.last_errors.lock().insert(kind, error)),
            }
        }
        std::thread::sleep(if kind.is_in_registry() { PAUSE.1 } else { PAUSE.0 });
    }
}
