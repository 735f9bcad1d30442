//! Simulates a file tree on three nodes over a faulty state, in virtual time. Replies are lost,
//! writes are applied late or never, and nodes crash and restart. Every acknowledged operation must
//! be applied atomically and exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm_files::change::{NewEntry, PutCondition, ROOT, TreeChange};
use faasm_files::{FileError, PutDestination, TreeMount};
use faasm_harness::{announce_seed, setting};
use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;
use faasm_wire::state::{OwnerResponse, ValueOp, WriteOp, WriteOutcome};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::fake::{MemoryPrimary, tree_log};
use crate::global::{Destination, GlobalTier, StateError};

/// Seeds tried by default.
const SEEDS: u64 = 30;
/// The number of rounds that each node's clients run.
const ROUNDS: u32 = 60;

/// A primary that randomly loses or delays requests and replies.
struct FaultyPrimary {
    owner: Arc<MemoryPrimary>,
    random: Mutex<StdRng>,
    faults_enabled: AtomicBool,
}

impl FaultyPrimary {
    fn should_fail(&self, probability: f64) -> bool {
        self.faults_enabled.load(Ordering::Relaxed) && self.random.lock().random_bool(probability)
    }

    async fn pause(&self) {
        let micros = self.random.lock().random_range(100..5_000);
        tokio::time::sleep(Duration::from_micros(micros)).await;
    }
}

impl GlobalTier for FaultyPrimary {
    fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerResponse, Bytes), StateError>> {
        Box::pin(async move {
            self.pause().await;
            match self.should_fail(0.03) {
                true => Err(StateError::Unavailable("cut".into())),
                false => self.owner.read(to, op).await,
            }
        })
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> BoxFuture<'_, Result<(u64, WriteOutcome), StateError>> {
        Box::pin(async move {
            self.pause().await;
            let indeterminate = Err(StateError::Indeterminate("cut".into()));
            if self.should_fail(0.03) {
                return indeterminate;
            }
            if self.should_fail(0.03) {
                let (owner, late) = (self.owner.clone(), self.random.lock().random_range(0..2_000));
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_millis(late)).await;
                    let _ = owner.write(to, write, body).await;
                });
                return indeterminate;
            }
            let written = self.owner.write(to, write, body).await;
            self.pause().await;
            if self.should_fail(0.03) { indeterminate } else { written }
        })
    }
}

/// The outcomes that clients observed.
#[derive(Default)]
struct TreeClientHistory {
    /// Lines appended, and whether that was acknowledged.
    lines: BTreeMap<String, bool>,
    /// For each round, the nodes that succeeded in creating its file. There must be at most one.
    created: BTreeMap<u32, Vec<u64>>,
}

fn mount(owner: &Arc<FaultyPrimary>, node: u64) -> Arc<TreeMount> {
    let user = Name::new("u").unwrap();
    TreeMount::with_log(
        tree_log(owner.clone(), &user, node),
        ByteBudget::new(256 << 20),
        &tokio::runtime::Handle::current(),
    )
}

fn put_target(name: &str) -> PutDestination {
    let (mode, modified, only) = (None, None, PutCondition::Any);
    PutDestination { directory: ROOT, name: name.to_owned(), mode, modified, condition: only }
}

async fn read(mount: &Arc<TreeMount>, name: &str) -> Result<Vec<u8>, FileError> {
    mount.refresh().await?;
    let copy = mount.open_file(mount.with_tree(|tree| tree.child(ROOT, name))?)?;
    let mut bytes = vec![0; copy.len() as usize];
    let count = mount.read_file(&copy, 0, &mut bytes).await?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Runs the clients of one node until it crashes.
async fn run_clients(
    mount: Arc<TreeMount>,
    history: Arc<Mutex<TreeClientHistory>>,
    (node, incarnation): (u64, u32),
) {
    for round in 0..ROUNDS {
        let line = format!("{node}-{incarnation}-{round}\n");
        history.lock().lines.insert(line.clone(), false);
        let appended = async {
            mount.refresh().await?;
            let copy = mount.open_file(mount.with_tree(|tree| tree.child(ROOT, "log"))?)?;
            mount.write(&copy, None, line.as_bytes(), None).await?;
            mount.flush_file(&copy).await
        };
        if appended.await.is_ok() {
            history.lock().lines.insert(line, true);
        }
        let (name, what) = (format!("one-{round}"), NewEntry::File);
        let change = TreeChange::Create { directory: ROOT, name, kind: what, mode: 0o644 };
        if mount.commit_change(change).await.is_ok() {
            history.lock().created.entry(round).or_default().push(node);
        }
        // The file repeats one byte, so a mix of two writes is detectable.
        let bytes = Bytes::from(vec![
            (node as u8 * 60).wrapping_add(round as u8);
            100 + 700 * round as usize
        ]);
        let _ = mount.put_small(put_target("whole"), bytes).await;
        if let Ok(whole) = read(&mount, "whole").await {
            assert!(whole.windows(2).all(|two| two[0] == two[1]), "the file mixes two writes");
        }
    }
}

async fn run(seed: u64) {
    let random = Mutex::new(StdRng::seed_from_u64(seed));
    let faults_enabled = AtomicBool::new(false);
    let owner = Arc::new(FaultyPrimary { owner: MemoryPrimary::new(), random, faults_enabled });
    let first = mount(&owner, 2);
    first.put_small(put_target("log"), Bytes::new()).await.unwrap();
    owner.faults_enabled.store(true, Ordering::Relaxed);
    let history: Arc<Mutex<TreeClientHistory>> = Arc::default();
    let nodes = (2..5).map(|node| {
        let (owner, history) = (owner.clone(), history.clone());
        async move {
            for incarnation in 0..3 {
                let uptime_ms = owner.random.lock().random_range(500..4_000);
                let incarnation =
                    run_clients(mount(&owner, node), history.clone(), (node, incarnation));
                // The node crashes, and the outcomes of its operations in flight are never
                // observed.
                let _ = tokio::time::timeout(Duration::from_millis(uptime_ms), incarnation).await;
            }
        }
    });
    futures_util::future::join_all(nodes).await;
    owner.faults_enabled.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(120)).await;

    let fresh = mount(&owner, 9);
    let log = String::from_utf8(read(&fresh, "log").await.unwrap()).unwrap();
    let mut found: BTreeMap<&str, u32> = BTreeMap::new();
    log.split_inclusive('\n').for_each(|line| *found.entry(line).or_default() += 1);
    let history = std::mem::take(&mut *history.lock());
    for (line, acknowledged) in &history.lines {
        let times = found.remove(line.as_str()).unwrap_or(0);
        assert!(times <= 1, "seed {seed}: {times} times {line}");
        assert!(times == 1 || !acknowledged, "seed {seed}: acknowledged and lost: {line}");
    }
    assert!(found.is_empty(), "seed {seed}: nobody wrote {found:?}");
    for (round, creators) in &history.created {
        assert!(creators.len() <= 1, "seed {seed}: nodes {creators:?} each made one-{round}");
    }
    let old = first.refresh().await;
    assert_eq!(old, Ok(()), "seed {seed}");
    assert!(
        first.with_tree(|tree| tree.snapshot()) == fresh.with_tree(|tree| tree.snapshot()),
        "seed {seed}"
    );
}

#[tokio::test(start_paused = true)]
async fn acknowledged_file_operations_are_atomic_and_applied_once() {
    let seeds = match setting("FAASM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..setting("FAASM_SIM_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        announce_seed(seed);
        run(seed).await;
    }
}
