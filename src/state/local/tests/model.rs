//! Checks the pushes and pulls of two nodes against a reference model.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use faasm_util::budget::ByteBudget;
use faasm_util::memfd::Memfd;
use faasm_util::quota::MappingQuota;
use faasm_wire::state::{CHUNK, chunk_hash};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::super::budget::ValueCacheBudget;
use super::super::cached_value::CachedValue;
use super::super::chunks::LocalChunks;
use super::super::metrics::LocalTierMetrics;
use super::super::scan::for_each_modified;
use super::{MappedValue, TierFixture, call, key, set, set_part};
use crate::access::{PullScope, PushContent, ValuePart};

const SIZE: usize = CHUNK as usize;
/// Not whole chunks.
const LEN: usize = 5 * SIZE + 700;

/// The expected state of one node.
struct TierModel {
    local: Vec<u8>,
    /// The contents of each chunk at its last synchronisation.
    synced: Vec<u8>,
    flagged: Vec<bool>,
}

fn chunks() -> impl Iterator<Item = std::ops::Range<usize>> {
    (0..LEN).step_by(SIZE).map(|start| start..LEN.min(start + SIZE))
}

impl TierModel {
    fn push(&mut self, global: &mut [u8]) {
        for chunk in chunks() {
            if self.local[chunk.clone()] != self.synced[chunk.clone()] {
                global[chunk.clone()].copy_from_slice(&self.local[chunk.clone()]);
                self.synced[chunk.clone()].copy_from_slice(&self.local[chunk]);
            }
        }
        self.flagged.fill(false);
    }

    /// Pushes some bytes. A chunk is clean afterwards only if it matches the primary.
    fn push_bytes(&mut self, global: &mut [u8], which: impl Fn(usize) -> bool) {
        let sent: Vec<usize> = (0..LEN).filter(|at| which(*at)).collect();
        for at in sent {
            global[at] = self.local[at];
            self.flagged[at] = false;
            let start = at / SIZE * SIZE;
            let chunk = start..LEN.min(start + SIZE);
            // Looked at once all are sent; what is equal then was not wrong before.
            let last = !(at + 1..chunk.end).any(&which);
            if last && global[chunk.clone()] == self.local[chunk.clone()] {
                self.synced[chunk.clone()].copy_from_slice(&self.local[chunk]);
            }
        }
    }

    fn pull(&mut self, global: &[u8], range: std::ops::Range<usize>) {
        for chunk in chunks().filter(|chunk| chunk.start < range.end && chunk.end > range.start) {
            self.local[chunk.clone()].copy_from_slice(&global[chunk.clone()]);
            self.synced[chunk.clone()].copy_from_slice(&global[chunk]);
        }
        self.flagged[range].fill(false);
    }
}

async fn run(seed: u64) {
    faasm_harness::announce_seed(seed);
    let mut random = StdRng::seed_from_u64(seed);
    let world = TierFixture::new();
    let mut global: Vec<u8> = (0..LEN).map(|_| random.random()).collect();
    world.memory.put(&key("k"), &global);
    let nodes = [world.node(), world.node()];
    let hosts = nodes.each_ref().map(call);
    let maps = [
        MappedValue::get(&hosts[0], "k").await.unwrap(),
        MappedValue::get(&hosts[1], "k").await.unwrap(),
    ];
    let fresh =
        || TierModel { local: global.clone(), synced: global.clone(), flagged: vec![false; LEN] };
    let mut models = [fresh(), fresh()];
    for step in 0..60 {
        let at = random.random_range(0..2usize);
        let (host, map, model) = (&hosts[at], &maps[at], &mut models[at]);
        let start = random.random_range(0..LEN);
        let end = (start + random.random_range(1..=2 * SIZE)).min(LEN);
        let part = ValuePart { off: start as u64, len: (end - start) as u64 };
        let bytes: Vec<u8> = (start..end).map(|_| random.random()).collect();
        let action = random.random_range(0..8);
        match action {
            0 | 1 => {
                map.poke(part.off, &bytes);
                model.local[start..end].copy_from_slice(&bytes);
            }
            2 => {
                set_part(host, "k", part.off, &bytes).await.unwrap();
                model.local[start..end].copy_from_slice(&bytes);
                model.flagged[start..end].fill(true);
            }
            3 => {
                host.push("k", PushContent::ChangedChunks).await.unwrap();
                model.push(&mut global);
            }
            4 => {
                host.push("k", PushContent::Part(part)).await.unwrap();
                model.push_bytes(&mut global, |at| (start..end).contains(&at));
            }
            5 => {
                host.push("k", PushContent::Flagged).await.unwrap();
                let flagged = model.flagged.clone();
                model.push_bytes(&mut global, |at| flagged[at]);
            }
            6 => {
                host.pull("k", PullScope::All).await.unwrap();
                model.pull(&global, 0..LEN);
            }
            _ => {
                host.pull("k", PullScope::Part(part)).await.unwrap();
                model.pull(&global, start..end);
            }
        }
        let context = format!("seed {seed}, step {step}, node {at} did {action} on {start}..{end}");
        assert!(world.memory.bytes(&key("k")).unwrap() == global, "the owner's differs: {context}");
        for (map, model) in maps.iter().zip(&models) {
            assert!(map.peek() == model.local, "a copy differs: {context}");
        }
    }
}

#[tokio::test]
async fn pushes_and_pulls_on_two_nodes_match_the_model() {
    for seed in 0..150 {
        run(seed).await;
    }
}

/// Fills a chunk with one byte after the other until it is told to stop.
fn scribble(file: Arc<Memfd>, stop: Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        let mut byte = 0u8;
        while !stop.load(Ordering::SeqCst) {
            byte = byte.wrapping_add(1);
            file.write_at(0, &[byte; SIZE]).unwrap();
        }
    })
}

#[tokio::test]
async fn the_hash_matches_the_sent_bytes_under_concurrent_writes() {
    let (budget, metrics) = (
        Arc::new(ValueCacheBudget::new(ByteBudget::new(1 << 30), 1 << 30)),
        Arc::new(LocalTierMetrics::register()),
    );
    let chunks = LocalChunks::zeros(None, CHUNK);
    let permit = MappingQuota::new(2).try_acquire("tester").unwrap();
    let file = Memfd::new(faasm_wire::state::MAX_VALUE).unwrap();
    let cached = CachedValue::new(Arc::new(key("k")), (chunks, file), permit, budget, metrics);
    let stop = Arc::new(AtomicBool::new(false));
    let writer = scribble(cached.file.clone(), stop.clone());
    let whole = 0..CHUNK;
    for _ in 0..20_000 {
        for_each_modified(&cached, std::slice::from_ref(&whole), |_, hash, bytes| {
            assert_eq!(hash, chunk_hash(bytes), "bytes and hash are of different moments");
            true
        })
        .unwrap();
    }
    stop.store(true, Ordering::SeqCst);
    writer.join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_torn_chunk_never_counts_as_sent() {
    let world = TierFixture::new();
    let node = world.node();
    let host = call(&node);
    set(&host, "k", &[0; 4 * SIZE]).await.unwrap();
    let map = MappedValue::get(&host, "k").await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let writer = scribble(map.value.file().clone(), stop.clone());
    for _ in 0..300 {
        host.push("k", PushContent::ChangedChunks).await.unwrap();
    }
    stop.store(true, Ordering::SeqCst);
    writer.join().unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert!(world.memory.bytes(&key("k")).unwrap() == map.peek());
}
