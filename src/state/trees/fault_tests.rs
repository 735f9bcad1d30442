//! File trees over a store that runs out of quota, becomes unreachable or loses its responses, in
//! virtual time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use faasm_files::change::{Inode, NewEntry, PutCondition, ROOT, TreeChange, TreeRecord};
use faasm_files::{
    CachedFile, FLOCK, FileSnapshot, FileWriter, LockRequest, PutDestination, TreeMount,
};
use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{OwnerResponse, ValueOp, WriteOutcome};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::*;
use crate::fake::{MemoryPrimary, tree_log};
use crate::global::Destination;

#[path = "pin_tests.rs"]
mod pins;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    QuotaExhausted,
    Unreachable,
    /// The next write is stored, but its response and everything after it is lost.
    LosesResponse,
    /// Each write takes ten seconds.
    Slow,
    /// Every write is rejected.
    DiskFull,
    Panics,
}

/// One node's connection to the store.
struct FaultyLink {
    owner: Arc<MemoryPrimary>,
    fault: Mutex<Fault>,
    reads: AtomicUsize,
}

impl GlobalTier for FaultyLink {
    fn runtime(&self) -> Handle {
        Handle::current()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerResponse, Bytes), StateError>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        match *self.fault.lock() {
            Fault::Unreachable => Box::pin(async { Err(StateError::Unavailable("cut".into())) }),
            _ => self.owner.read(to, op),
        }
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> BoxFuture<'_, Result<(u64, WriteOutcome), StateError>> {
        Box::pin(async move {
            let is_metered = match write {
                WriteOp::Push(_) => !to.key.is_compaction_output(),
                _ => write == WriteOp::Append,
            };
            let fault = *self.fault.lock();
            match fault {
                Fault::QuotaExhausted if is_metered => {
                    return Err(StateError::Rejected(OpRejection::TooBig("quota".into())));
                }
                Fault::Unreachable => return Err(StateError::Unavailable("cut".into())),
                Fault::LosesResponse => {
                    *self.fault.lock() = Fault::Unreachable;
                    self.owner.write(to, write, body).await?;
                    return Err(StateError::Indeterminate("cut".into()));
                }
                Fault::Slow => sleep(Duration::from_secs(10)).await,
                Fault::DiskFull => return Err(StateError::Rejected(OpRejection::NoSpace)),
                Fault::Panics => panic!("injected panic"),
                Fault::None | Fault::QuotaExhausted => {}
            }
            self.owner.write(to, write, body).await
        })
    }
}

struct MountedNode {
    mount: Arc<TreeMount>,
    link: Arc<FaultyLink>,
}

impl MountedNode {
    /// All other nodes consider the session of node 1 expired.
    fn new(owner: &Arc<MemoryPrimary>, node: u64) -> Self {
        let (fault, reads) = (Mutex::new(Fault::None), AtomicUsize::new(0));
        let link = Arc::new(FaultyLink { owner: owner.clone(), fault, reads });
        let log = tree_log(link.clone(), &Name::new("u").unwrap(), node);
        Self {
            mount: TreeMount::with_log(log, ByteBudget::new(256 << 20), &Handle::current()),
            link,
        }
    }

    fn set(&self, fault: Fault) {
        *self.link.fault.lock() = fault;
    }

    async fn create(&self, name: &str) -> Arc<CachedFile> {
        let (name, what) = (name.into(), NewEntry::File);
        let change = TreeChange::Create { directory: ROOT, name, kind: what, mode: 0o644 };
        self.mount.open_file(self.mount.commit_change(change).await.unwrap()).unwrap()
    }

    async fn open(&self, file: Inode) -> Arc<CachedFile> {
        self.mount.refresh().await.unwrap();
        self.mount.open_file(file).unwrap()
    }

    async fn read(&self, file: Inode) -> Vec<u8> {
        let copy = self.open(file).await;
        let mut bytes = vec![0xff; copy.len() as usize];
        let count = self.mount.read_file(&copy, 0, &mut bytes).await.unwrap();
        assert_eq!(count, bytes.len());
        bytes
    }

    async fn append(&self, file: &Arc<CachedFile>, bytes: &[u8]) -> Result<(), FileError> {
        self.mount.write(file, None, bytes, None).await
    }

    async fn put(&self, name: &str, bytes: Vec<u8>) -> Inode {
        let (name, only) = (name.to_owned(), PutCondition::Any);
        let place =
            PutDestination { directory: ROOT, name, mode: None, modified: None, condition: only };
        self.mount.put_small(place, bytes.into()).await.unwrap()
    }

    async fn remove(&self, name: &str) -> Result<u64, FileError> {
        let change = TreeChange::Remove { directory: ROOT, name: name.into(), is_directory: false };
        self.mount.commit_change(change).await
    }
}

fn two_nodes() -> (Arc<MemoryPrimary>, MountedNode, MountedNode) {
    let owner = MemoryPrimary::new();
    let (a, b) = (MountedNode::new(&owner, 2), MountedNode::new(&owner, 3));
    (owner, a, b)
}

fn stored_bytes(owner: &MemoryPrimary) -> u64 {
    owner.keys().iter().map(|(_, stat)| stat.len).sum()
}

#[tokio::test(start_paused = true)]
async fn a_failed_background_flush_keeps_the_data_and_reports_the_error() {
    for at in [None, Some(0)] {
        let (_, a, b) = two_nodes();
        let file = a.create("f").await;
        a.set(Fault::QuotaExhausted);
        a.mount.write(&file, at, b"kept", None).await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(a.mount.write(&file, at, b"more", None).await, Err(FileError::Quota));
        assert_eq!(a.mount.flush_file(&file).await, Err(FileError::Quota));
        assert_eq!(a.read(file.inode).await, b"kept", "a program sees its own writes");
        a.set(Fault::None);
        assert_eq!(a.mount.flush_file(&file).await, Ok(()));
        assert_eq!(b.read(file.inode).await, b"kept");
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_is_stored_once_after_a_long_outage() {
    for fault in [Fault::Unreachable, Fault::LosesResponse] {
        let (_, a, b) = two_nodes();
        let file = a.create("f").await;
        a.set(fault);
        a.append(&file, b"once").await.unwrap();
        sleep(Duration::from_secs(100)).await;
        a.set(Fault::None);
        assert_eq!(a.mount.flush_file(&file).await, Ok(()));
        assert_eq!(b.read(file.inode).await, b"once", "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_is_stored_once_although_its_record_was_compacted_away_unseen() {
    let (_, a, b) = two_nodes();
    let file = a.create("f").await;
    a.set(Fault::LosesResponse);
    a.append(&file, b"once").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    b.put("large", vec![1; 60_000]).await;
    sleep(Duration::from_secs(100)).await;
    a.set(Fault::None);
    assert_eq!(a.mount.flush_file(&file).await, Ok(()));
    assert_eq!(
        (a.read(file.inode).await, b.read(file.inode).await),
        (b"once".into(), b"once".into())
    );
}

#[tokio::test(start_paused = true)]
async fn data_whose_writer_has_failed_does_not_appear_later() {
    let (_, a, b) = two_nodes();
    let file = a.create("f").await;
    let writer = FileWriter::new(file.clone());
    a.set(Fault::Unreachable);
    a.mount.write_file(&file, 0, b"stale").await.unwrap();
    sleep(Duration::from_secs(20)).await;
    writer.abandon_flush(FileError::Unavailable);
    drop(writer);
    let again = b.open(file.inode).await;
    b.mount.write_file(&again, 0, b"fresh").await.unwrap();
    b.mount.flush_file(&again).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    a.set(Fault::None);
    sleep(MINUTE).await;
    assert_eq!(
        (a.read(file.inode).await, b.read(file.inode).await),
        (b"fresh".into(), b"fresh".into())
    );
}

#[tokio::test(start_paused = true)]
async fn data_counts_as_unstored_while_a_flush_is_in_flight_or_was_cancelled() {
    let (_, a, b) = two_nodes();
    let file = a.create("f").await;
    a.set(Fault::Slow);
    a.mount.write_file(&file, 0, &[7; 100_000]).await.unwrap();
    let cancelled = tokio::time::timeout(Duration::from_secs(1), a.mount.flush_file(&file)).await;
    assert!(cancelled.is_err() && file.is_dirty());
    a.mount.flush_file(&file).await.unwrap();
    assert!(b.read(file.inode).await == [7; 100_000]);
}

#[tokio::test(start_paused = true)]
async fn truncation_and_allocation_never_cut_what_another_node_writes_later() {
    let (_, a, b) = two_nodes();
    let file = a.open(a.put("f", b"old contents".into()).await).await;
    let other = b.open(file.inode).await;
    a.mount.resize_file(&file, 0).await.unwrap();
    b.mount.write_file(&other, 1, b"bcd").await.unwrap();
    b.mount.flush_file(&other).await.unwrap();
    a.mount.grow_file(&file, 2).await.unwrap();
    a.mount.write_file(&file, 0, b"a").await.unwrap();
    a.mount.flush_file(&file).await.unwrap();
    assert_eq!(b.read(file.inode).await, b"abcd");
}

#[tokio::test(start_paused = true)]
async fn interleaved_extents_are_read_with_few_requests_and_merged_by_compaction() {
    const LEN: u64 = 300_000;
    let owner = MemoryPrimary::new();
    let nodes = [2, 3, 4].map(|node| MountedNode::new(&owner, node));
    let file = nodes[0].create("f").await.inode;
    let expected: Vec<u8> = (0..LEN).map(|at| (at % 251) as u8).collect();
    for (first, node) in nodes.iter().enumerate() {
        let copy = node.open(file).await;
        for at in (first * 6..LEN as usize).step_by(18) {
            node.mount.write_file(&copy, at as u64, &expected[at..at + 6]).await.unwrap();
        }
        node.mount.flush_file(&copy).await.unwrap();
    }
    for node in &nodes {
        let before = node.link.reads.load(Ordering::Relaxed);
        assert!(node.read(file).await == expected);
        let requests = node.link.reads.load(Ordering::Relaxed) - before;
        assert!(requests < 100, "{requests} requests for 50,000 extents");
    }
    sleep(MINUTE).await;
    let fresh = MountedNode::new(&owner, 5);
    assert!(fresh.read(file).await == expected);
    assert!(fresh.mount.with_tree(|tree| tree.extents(file).unwrap().count()) < 10);
}

#[tokio::test(start_paused = true)]
async fn files_are_read_truncated_and_deleted_with_an_exhausted_quota() {
    let (owner, a, b) = two_nodes();
    let mut files = Vec::new();
    for number in 0..300 {
        files.push(a.put(&format!("f{number}"), vec![number as u8; 1_000]).await);
    }
    a.set(Fault::QuotaExhausted);
    let file = a.open(files[0]).await;
    // The rejected write and the removals are queued at the same time.
    for number in 2..300 {
        a.mount.resize_file(&file, 0).await.unwrap();
        a.append(&file, b"rejected").await.unwrap();
        let name = format!("f{number}");
        let (flushed, removed) = tokio::join!(a.mount.flush_file(&file), a.remove(&name));
        assert_eq!((flushed, removed), (Err(FileError::Quota), Ok(0)));
    }
    sleep(MINUTE).await;
    assert_eq!(b.read(files[1]).await, [1; 1_000]);
    assert!(stored_bytes(&owner) < 10_000, "{} bytes are left", stored_bytes(&owner));
}

#[tokio::test(start_paused = true)]
async fn a_log_under_compaction_is_readable_when_writes_fail() {
    let (owner, a, b) = two_nodes();
    let file = a.put("f", b"data".into()).await;
    let log = tree_log(owner, &Name::new("u").unwrap(), 9);
    log.append(0, TreeRecord::Seal.encode(&[]), false).await.unwrap();
    b.set(Fault::DiskFull);
    assert_eq!(b.read(file).await, b"data");
    b.set(Fault::None);
    assert_eq!(b.remove("f").await, Ok(0), "a writer finishes the compaction");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_file_is_reclaimed_within_a_minute_of_its_last_close() {
    let (owner, a, b) = two_nodes();
    let file = a.create("f").await;
    a.mount.write_file(&file, 0, &vec![7; 1 << 20]).await.unwrap();
    a.mount.flush_file(&file).await.unwrap();
    let open = b.open(file.inode).await;
    drop(file);
    a.remove("f").await.unwrap();
    sleep(5 * MINUTE).await;
    // Time in which nobody can write does not count against the node that holds the file.
    [&a, &b].iter().for_each(|node| node.set(Fault::DiskFull));
    sleep(5 * MINUTE).await;
    a.set(Fault::None);
    sleep(Duration::from_secs(15)).await;
    b.set(Fault::None);
    assert!(b.read(open.inode).await == vec![7; 1 << 20]);
    drop(open);
    sleep(MINUTE).await;
    assert!(stored_bytes(&owner) < 40_000, "{} bytes are left", stored_bytes(&owner));
    assert!(!a.mount.has_work() && !b.mount.has_work());
    assert_eq!((a.mount.budget().used(), b.mount.budget().used()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn closed_files_leave_the_cache() {
    let (_, a, b) = two_nodes();
    b.read(a.put("f", vec![1; 10_000]).await).await;
    assert!(b.mount.budget().used() > 0);
    sleep(MINUTE).await;
    assert_eq!(b.mount.budget().used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_write_under_a_lock_that_was_lost_is_rejected() {
    let owner = MemoryPrimary::new();
    let (paused, other) = (MountedNode::new(&owner, 1), MountedNode::new(&owner, 2));
    let file = paused.open(paused.put("f", b"0".into()).await).await;
    let writer = FileWriter::new(file.clone());
    let lock =
        LockRequest { file: file.inode, owner: 1, session: None, range: FLOCK, exclusive: true };
    let session = paused.mount.lock_file(&lock, Instant::now()).await.unwrap();
    other.mount.lock_file(&lock, Instant::now()).await.unwrap();
    paused.mount.write(&file, Some(0), b"1", Some(session)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(writer.check(), Err(FileError::LockLost));
    assert_eq!(
        (paused.read(file.inode).await, other.read(file.inode).await),
        (b"0".into(), b"0".into())
    );
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_background_fails_the_caller_at_once() {
    let (_, a, _) = two_nodes();
    a.put("f", vec![]).await;
    a.set(Fault::Panics);
    let removed = tokio::time::timeout(Duration::from_millis(1), a.remove("f")).await;
    assert_eq!(removed, Ok(Err(FileError::Unavailable)));
    assert!(a.mount.is_broken());
}

#[tokio::test(start_paused = true)]
async fn a_log_that_a_lagging_node_created_again_is_ignored() {
    let (owner, a, _) = two_nodes();
    let file = a.put("f", vec![1; 20_000]).await;
    sleep(MINUTE).await;
    let log = format!("{FILE_KEY_PREFIX}home/log-{:016x}", 0);
    assert_eq!(owner.value("u", &log), None, "the first log was compacted");
    // The node died before it could delete the log again.
    let key = Arc::new(StateKey { user: "u".into(), key: log });
    let to = Destination { key, proof: None, deadline: Instant::now() + MINUTE };
    let record = TreeRecord::Changes { id: 1, now: 0, changes: vec![] };
    owner.write(to, WriteOp::Append, record.encode(&[])).await.unwrap();
    assert_eq!(MountedNode::new(&owner, 5).read(file).await, [1; 20_000]);
}

#[tokio::test(start_paused = true)]
async fn the_log_that_new_nodes_start_from_is_needed_until_a_newer_one_is_noted() {
    let (owner, a, b) = two_nodes();
    a.put("f", vec![1; 20_000]).await;
    sleep(Duration::from_secs(1)).await;
    // As if the compacting node had died before it noted the new log.
    let key = StateKey { user: "u".into(), key: format!("{FILE_KEY_PREFIX}home/newest") };
    GlobalValue::new(owner, key).delete(WriteCondition::Any).await.unwrap();
    assert_eq!(b.mount.live_storage().await.unwrap().0, 0);
}

#[tokio::test(start_paused = true)]
async fn a_download_outlasts_appends_and_compaction_but_never_mixes_versions() {
    let (_, a, b) = two_nodes();
    let file = a.create("f").await;
    a.mount.write_file(&file, 0, &[1; 100_000]).await.unwrap();
    a.append(&file, b"tail").await.unwrap();
    a.mount.flush_file(&file).await.unwrap();
    let _open = b.open(file.inode).await;
    let download = FileSnapshot::open(&b.mount, file.inode).await.unwrap();
    a.append(&file, &[2; 20_000]).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(download.read(99_999..100_004).await.unwrap(), b"\x01tail"[..]);
    a.mount.write_file(&file, 0, &[3; 100_000]).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(download.read(0..10).await, Err(FileError::Unavailable));
}
