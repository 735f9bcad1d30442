//! The bytes of this node's replicas, in memory or on disk, and the quotas that they count towards.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_spill::{SpillDirectory, SpillError, SpillFile};
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_wire::objects::{OBJECT_CHUNK_BYTES, ObjectUser};
use parking_lot::Mutex;

use super::error::ObjectError;
use super::{MAX_OBJECT_BYTES, metrics as names};

/// Bounds the table, which stays in memory when objects are spilled. It allows for two replicas of
/// a result from each child that one call may chain.
const MAX_REPLICAS_PER_USER: u64 = 250_000;
/// The approximate memory of an object's entries in the table.
pub const ENTRY_BYTES: u64 = 512;
/// Up to this size, a round trip or a file costs more than the bytes of an object do.
pub const SMALL_OBJECT_BYTES: u64 = 16 << 10;

/// The bytes of a chunk in an object of `len` bytes. Empty if there is no such chunk.
pub fn chunk_range(len: u64, index: u64) -> Range<u64> {
    let start = index.saturating_mul(OBJECT_CHUNK_BYTES).min(len);
    start..start.saturating_add(OBJECT_CHUNK_BYTES).min(len)
}

/// Selects a range of an object from the chunk that contains it.
pub fn slice_chunk(chunk: &Bytes, range: &Range<u64>) -> Bytes {
    let start = (range.start % OBJECT_CHUNK_BYTES) as usize;
    chunk.slice(start..start + (range.end - range.start) as usize)
}

/// Copies a small chunk, which may be a slice of a network buffer that it would keep allocated.
pub fn compact(chunk: Bytes) -> Bytes {
    if chunk.len() < OBJECT_CHUNK_BYTES as usize { Bytes::copy_from_slice(&chunk) } else { chunk }
}

/// What one user's replicas take on this node.
struct UserUsage {
    replicas: Arc<ByteBudget>,
    bytes: Arc<ByteBudget>,
    spilled: Arc<ByteBudget>,
}

pub struct ObjectStorage {
    pub memory: Arc<ByteBudget>,
    disk: Arc<SpillDirectory>,
    quota: u64,
    users: Mutex<HashMap<ObjectUser, Arc<UserUsage>>>,
}

enum ReplicaBytes {
    Memory { chunks: Vec<Bytes>, _share: ByteShare },
    Disk(Arc<SpillFile>),
}

/// The bytes of an object. Dropping this frees them, and returns them to the user's quota.
pub struct ObjectReplica {
    len: u64,
    written: u64,
    bytes: Mutex<ReplicaBytes>,
    user: Arc<UserUsage>,
    _quota: [ByteShare; 2],
}

impl ObjectStorage {
    pub fn new(memory: Arc<ByteBudget>, disk: Arc<SpillDirectory>, quota: u64) -> Self {
        Self { memory, disk, quota, users: Mutex::default() }
    }

    /// Reserves the space for a replica, in memory if it fits. A repair may exceed the quota,
    /// because the loss of a node must not leave accepted objects unprotected.
    pub async fn allocate(
        &self,
        user: &ObjectUser,
        len: u64,
        is_repair: bool,
    ) -> Result<ObjectReplica, ObjectError> {
        if len > MAX_OBJECT_BYTES {
            return Err(ObjectError::TooLarge(len));
        }
        let user = self.usage(user);
        let (count, quota) =
            if is_repair { (u64::MAX, u64::MAX) } else { (MAX_REPLICAS_PER_USER, self.quota) };
        let shares = [
            user.replicas.share_within(1, count).ok_or(ObjectError::TooMany(count))?,
            user.bytes.share_within(len, quota).ok_or(ObjectError::Quota { len, quota })?,
        ];
        let bytes = match self.memory.share(len + ENTRY_BYTES) {
            Some(share) => ReplicaBytes::Memory { chunks: Vec::new(), _share: share },
            None => ReplicaBytes::Disk(self.create_file(&user, len, Bytes::new()).await?),
        };
        Ok(ObjectReplica { len, written: 0, bytes: Mutex::new(bytes), user, _quota: shares })
    }

    /// Moves a replica to disk. It can be read meanwhile.
    pub async fn spill(&self, replica: &ObjectReplica) -> Result<(), SpillError> {
        let chunks = match &*replica.bytes.lock() {
            ReplicaBytes::Memory { chunks, .. } => chunks.clone(),
            ReplicaBytes::Disk(_) => return Ok(()),
        };
        let first = chunks.first().cloned().unwrap_or_default();
        let file = self.create_file(&replica.user, replica.len, first).await?;
        for (index, chunk) in chunks.into_iter().enumerate().skip(1) {
            file.clone().write_at(index as u64 * OBJECT_CHUNK_BYTES, chunk).await?;
        }
        *replica.bytes.lock() = ReplicaBytes::Disk(file);
        Ok(())
    }

    /// Forgets the users without replicas, and updates the gauges.
    pub fn housekeeping(&self) {
        let mut users = self.users.lock();
        users.retain(|_, usage| Arc::strong_count(usage) > 1);
        let total = |of: fn(&UserUsage) -> u64| users.values().map(|it| of(it)).sum::<u64>() as f64;
        metrics::gauge!(names::REPLICAS).set(total(|user| user.replicas.used()));
        metrics::gauge!(names::STORED_BYTES).set(total(|user| user.bytes.used()));
        metrics::gauge!(names::SPILLED_BYTES).set(total(|user| user.spilled.used()));
    }

    async fn create_file(
        &self,
        user: &UserUsage,
        len: u64,
        start: Bytes,
    ) -> Result<Arc<SpillFile>, SpillError> {
        self.disk.create(&user.spilled, len as usize, start).await.map(Arc::new)
    }

    fn usage(&self, user: &ObjectUser) -> Arc<UserUsage> {
        let unused = || {
            let [replicas, bytes, spilled] = std::array::from_fn(|_| ByteBudget::new(u64::MAX));
            Arc::new(UserUsage { replicas, bytes, spilled })
        };
        self.users.lock().entry(user.clone()).or_insert_with(unused).clone()
    }
}

impl ObjectReplica {
    /// The size of the chunk that [`Self::append`] expects, or 0 once the replica is complete.
    pub fn next_chunk_len(&self) -> usize {
        (self.len - self.written).min(OBJECT_CHUNK_BYTES) as usize
    }

    pub async fn append(&mut self, chunk: Bytes) -> Result<(), ObjectError> {
        let len = chunk.len();
        if len == 0 || len != self.next_chunk_len() {
            return Err(ObjectError::Length(self.len));
        }
        match self.bytes.get_mut() {
            ReplicaBytes::Memory { chunks, .. } => chunks.push(compact(chunk)),
            ReplicaBytes::Disk(file) => file.clone().write_at(self.written, chunk).await?,
        }
        self.written += len as u64;
        Ok(())
    }

    pub fn is_in_memory(&self) -> bool {
        matches!(*self.bytes.lock(), ReplicaBytes::Memory { .. })
    }

    /// Reads a range that lies within one chunk.
    pub async fn read(&self, range: Range<u64>) -> std::io::Result<Bytes> {
        debug_assert_eq!(self.written, self.len, "read an incomplete replica");
        let file = match &*self.bytes.lock() {
            _ if range.is_empty() => return Ok(Bytes::new()),
            ReplicaBytes::Memory { chunks, .. } => {
                let chunk = &chunks[(range.start / OBJECT_CHUNK_BYTES) as usize];
                return Ok(slice_chunk(chunk, &range));
            }
            ReplicaBytes::Disk(file) => file.clone(),
        };
        file.read_range(range).await
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::Errno;

    use super::*;

    const LEN: u64 = OBJECT_CHUNK_BYTES + 3;

    fn user(name: &str) -> ObjectUser {
        ObjectUser { name: name.to_owned(), created_ms: 1 }
    }

    /// Has memory for one object of `LEN` bytes, and a quota of two.
    fn storage(disk_bytes: u64) -> (ObjectStorage, tempfile::TempDir) {
        let (dir, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Handle::current());
        let disk = SpillDirectory::open(dir.path().join("spill"), disk_bytes, runtime).unwrap();
        (ObjectStorage::new(ByteBudget::new(LEN + ENTRY_BYTES), Arc::new(disk), 2 * LEN), dir)
    }

    async fn put(storage: &ObjectStorage, name: &str) -> Result<ObjectReplica, Errno> {
        let mut replica = storage.allocate(&user(name), LEN, false).await.map_err(|e| e.errno())?;
        assert!(replica.append("too small".into()).await.is_err());
        replica.append(vec![b'x'; OBJECT_CHUNK_BYTES as usize].into()).await.unwrap();
        replica.append("abc".into()).await.unwrap();
        Ok(replica)
    }

    #[tokio::test]
    async fn replicas_read_the_same_from_memory_and_from_disk() {
        let (storage, _dir) = storage(1 << 30);
        let replicas = [put(&storage, "a").await.unwrap(), put(&storage, "a").await.unwrap()];
        assert_eq!(replicas.each_ref().map(ObjectReplica::is_in_memory), [true, false]);
        for replica in [&replicas[0], &replicas[0], &replicas[1]] {
            assert_eq!(replica.read(5..7).await.unwrap(), "xx");
            assert_eq!(replica.read(LEN - 2..LEN).await.unwrap(), "bc");
            assert_eq!(replica.read(chunk_range(LEN, u64::MAX)).await.unwrap(), "");
            storage.spill(replica).await.unwrap();
            assert_eq!(storage.memory.used(), 0);
        }
    }

    #[tokio::test]
    async fn the_quota_limits_each_user_but_no_repair() {
        let (storage, _dir) = storage(1 << 30);
        let held = [put(&storage, "a").await.unwrap(), put(&storage, "a").await.unwrap()];
        storage.housekeeping();
        assert_eq!(put(&storage, "a").await.err(), Some(Errno::Quota));
        assert!(put(&storage, "b").await.is_ok());
        assert!(storage.allocate(&user("a"), LEN, true).await.is_ok());
        drop(held);
        assert!(put(&storage, "a").await.is_ok());
    }

    #[test]
    fn one_task_deletes_all_dropped_files() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.max_blocking_threads(1).build().unwrap().block_on(async {
            let ((storage, dir), runtime) = (storage(1 << 30), tokio::runtime::Handle::current());
            let usage = storage.usage(&user("a"));
            for _ in 0..2 {
                let create = || storage.create_file(&usage, 1, "x".into());
                let (first, second) = (create().await.unwrap(), create().await.unwrap());
                let (resume, paused) = std::sync::mpsc::channel::<()>();
                runtime.spawn_blocking(move || paused.recv());
                drop(first);
                // A second task would run only after this one.
                let path = dir.path().join("spill");
                let left = runtime.spawn_blocking(|| std::fs::read_dir(path).unwrap().count());
                drop((second, resume));
                assert_eq!(left.await.unwrap(), 0);
            }
        });
    }

    #[tokio::test]
    async fn a_full_disk_rejects_new_replicas_and_keeps_the_others() {
        let (storage, _dir) = storage(0);
        let first = put(&storage, "a").await.unwrap();
        assert_eq!(put(&storage, "a").await.err(), Some(Errno::NoMem));
        assert!(storage.spill(&first).await.is_err());
        assert_eq!(first.read(0..1).await.unwrap(), "x");
    }
}
