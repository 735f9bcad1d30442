//! Simulates a file tree on three nodes over a faulty state, in virtual time. Replies are lost,
//! writes are applied late or never, and nodes crash and restart. Every acknowledged operation must
//! be applied atomically and exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::fake::{MemoryOwner, tree_log};
use super::global::{Destination, GlobalTier, StateError};
use crate::budget::ByteBudget;
use crate::files::change::{NewEntry, PutCondition, ROOT, TreeChange};
use crate::files::put::PutPlace;
use crate::files::{FileError, TreeMount};
use crate::id::Name;
use crate::wire::state::{OwnerAnswer, ValueOp, WriteOp, WriteOutcome};

/// Seeds tried by default.
const SEEDS: u64 = 30;
/// The number of rounds that each node's clients run.
const ROUNDS: u32 = 60;

/// A primary that randomly loses or delays requests and replies.
struct FailingOwner {
    owner: Arc<MemoryOwner>,
    random: Mutex<StdRng>,
    fails: AtomicBool,
}

impl FailingOwner {
    fn draws(&self, likely: f64) -> bool {
        self.fails.load(Ordering::Relaxed) && self.random.lock().random_bool(likely)
    }

    async fn pause(&self) {
        let micros = self.random.lock().random_range(100..5_000);
        tokio::time::sleep(Duration::from_micros(micros)).await;
    }
}

impl GlobalTier for FailingOwner {
    fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerAnswer, Bytes), StateError>> {
        Box::pin(async move {
            self.pause().await;
            match self.draws(0.03) {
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
            let unsure = Err(StateError::Unsure("cut".into()));
            if self.draws(0.03) {
                return unsure;
            }
            if self.draws(0.03) {
                let (owner, late) = (self.owner.clone(), self.random.lock().random_range(0..2_000));
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_millis(late)).await;
                    let _ = owner.write(to, write, body).await;
                });
                return unsure;
            }
            let written = self.owner.write(to, write, body).await;
            self.pause().await;
            if self.draws(0.03) { unsure } else { written }
        })
    }
}

/// The outcomes that clients observed.
#[derive(Default)]
struct ClientNotes {
    /// Lines appended, and whether that was acknowledged.
    lines: BTreeMap<String, bool>,
    /// For each round, the nodes that succeeded in creating its file. There must be at most one.
    made: BTreeMap<u32, Vec<u64>>,
}

fn mount(owner: &Arc<FailingOwner>, node: u64) -> Arc<TreeMount> {
    let user = Name::new("u").unwrap();
    TreeMount::with_log(
        tree_log(owner.clone(), &user, node),
        ByteBudget::new(256 << 20),
        &tokio::runtime::Handle::current(),
    )
}

fn place(name: &str) -> PutPlace {
    let (mode, modified, only) = (None, None, PutCondition::Any);
    PutPlace { folder: ROOT, name: name.to_owned(), mode, modified, only }
}

async fn read(mount: &Arc<TreeMount>, name: &str) -> Result<Vec<u8>, FileError> {
    mount.refresh().await?;
    let copy = mount.file(mount.look(|tree| tree.child(ROOT, name))?)?;
    let mut bytes = vec![0; copy.len() as usize];
    let count = mount.read_file(&copy, 0, &mut bytes).await?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Runs the clients of one node until it crashes.
async fn clients(mount: Arc<TreeMount>, notes: Arc<Mutex<ClientNotes>>, (node, life): (u64, u32)) {
    for round in 0..ROUNDS {
        let line = format!("{node}-{life}-{round}\n");
        notes.lock().lines.insert(line.clone(), false);
        let appended = async {
            mount.refresh().await?;
            let copy = mount.file(mount.look(|tree| tree.child(ROOT, "log"))?)?;
            mount.write(&copy, None, line.as_bytes(), None).await?;
            mount.send_file(&copy).await
        };
        if appended.await.is_ok() {
            notes.lock().lines.insert(line, true);
        }
        let (name, what) = (format!("one-{round}"), NewEntry::File);
        let change = TreeChange::Make { folder: ROOT, name, what, mode: 0o644 };
        if mount.change_one(change).await.is_ok() {
            notes.lock().made.entry(round).or_default().push(node);
        }
        // The file repeats one byte, so a mix of two writes is detectable.
        let bytes = Bytes::from(vec![
            (node as u8 * 60).wrapping_add(round as u8);
            100 + 700 * round as usize
        ]);
        let _ = mount.put_short(place("whole"), bytes).await;
        if let Ok(whole) = read(&mount, "whole").await {
            assert!(whole.windows(2).all(|two| two[0] == two[1]), "the file mixes two writes");
        }
    }
}

async fn run(seed: u64) {
    let random = Mutex::new(StdRng::seed_from_u64(seed));
    let fails = AtomicBool::new(false);
    let owner = Arc::new(FailingOwner { owner: MemoryOwner::new(), random, fails });
    let first = mount(&owner, 2);
    first.put_short(place("log"), Bytes::new()).await.unwrap();
    owner.fails.store(true, Ordering::Relaxed);
    let notes: Arc<Mutex<ClientNotes>> = Arc::default();
    let nodes = (2..5).map(|node| {
        let (owner, notes) = (owner.clone(), notes.clone());
        async move {
            for life in 0..3 {
                let lives = owner.random.lock().random_range(500..4_000);
                let life = clients(mount(&owner, node), notes.clone(), (node, life));
                // The node crashes, and the outcomes of its operations in flight are never
                // observed.
                let _ = tokio::time::timeout(Duration::from_millis(lives), life).await;
            }
        }
    });
    futures_util::future::join_all(nodes).await;
    owner.fails.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(120)).await;

    let fresh = mount(&owner, 9);
    let log = String::from_utf8(read(&fresh, "log").await.unwrap()).unwrap();
    let mut found: BTreeMap<&str, u32> = BTreeMap::new();
    log.split_inclusive('\n').for_each(|line| *found.entry(line).or_default() += 1);
    let notes = std::mem::take(&mut *notes.lock());
    for (line, told) in &notes.lines {
        let times = found.remove(line.as_str()).unwrap_or(0);
        assert!(times <= 1, "seed {seed}: {times} times {line}");
        assert!(times == 1 || !told, "seed {seed}: acknowledged and lost: {line}");
    }
    assert!(found.is_empty(), "seed {seed}: nobody wrote {found:?}");
    for (round, made) in &notes.made {
        assert!(made.len() <= 1, "seed {seed}: nodes {made:?} each made one-{round}");
    }
    let old = first.refresh().await;
    assert_eq!(old, Ok(()), "seed {seed}");
    assert!(first.look(|tree| tree.image()) == fresh.look(|tree| tree.image()), "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn what_was_acknowledged_of_files_is_there_whole_and_once() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("FAASM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("FAASM_SIM_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        run(seed).await;
    }
}
