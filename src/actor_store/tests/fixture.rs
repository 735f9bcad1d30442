//! A store with a fake cluster, and shorthands for its operations.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use faasm_cipher::CipherKey;
use faasm_state::fake::MemoryPrimary;
use faasm_state::global::{Destination, GlobalTier, StateFuture};
use faasm_types::id::{BlobHash, FunctionKey, Incarnation, NodeId};
use faasm_wire::actors::{ActorHeader, ActorId, ActorMode};
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::cut::CutPhase;
use faasm_wire::function::{FunctionEntry, FunctionSettings, VersionMeta};
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    CHUNK, ListValues, ListedValue, OwnerResponse, ValueOp, ValueVersion, WriteOp, WriteOutcome,
};
use parking_lot::Mutex;

use crate::cluster::{StoreCluster, StoreFuture};
use crate::store::state_key;
use crate::{ActorRecord, ActorStore, ActorStoreError, RecordKind, StoredActor};

type ClusterChange = fn(&FakeCluster);

/// A cluster in which all functions have the same versions.
pub struct FakeCluster {
    pub primary: Arc<MemoryPrimary>,
    pub versions: Mutex<Vec<Arc<FunctionEntry>>>,
    pub lost_session: AtomicBool,
    /// The cut that is being copied.
    pub cut: Mutex<Option<u64>>,
    pub before_next_write: Mutex<Option<ClusterChange>>,
    /// What this node's replica has of any value.
    pub replica: Mutex<Option<(ValueVersion, Vec<u8>)>>,
    /// Counts the reads and writes at the primary.
    requests: AtomicU64,
    uploads: AtomicU64,
    key: CipherKey,
}

/// A store whose functions have one version.
pub fn start(mode: ActorMode) -> (ActorStore, Arc<FakeCluster>) {
    let cluster = Arc::new(FakeCluster {
        primary: MemoryPrimary::new(),
        versions: Mutex::default(),
        lost_session: AtomicBool::default(),
        cut: Mutex::default(),
        before_next_write: Mutex::default(),
        replica: Mutex::default(),
        requests: AtomicU64::default(),
        uploads: AtomicU64::default(),
        key: CipherKey::generate(),
    });
    cluster.upload_with(|settings| settings.actor = Some(mode));
    (ActorStore { global: cluster.clone(), cluster: cluster.clone() }, cluster)
}

impl FakeCluster {
    pub fn upload(&self) {
        self.upload_with(|_| {});
    }

    pub fn upload_with_secret(&self) {
        self.upload_with(|settings| settings.secrets = [("A".into(), String::new())].into());
    }

    pub fn upload_with(&self, change: impl FnOnce(&mut FunctionSettings)) {
        let mut settings =
            FunctionSettings { actor: Some(ActorMode::Durable), ..Default::default() };
        change(&mut settings);
        let (mut versions, index) =
            (self.versions.lock(), self.uploads.fetch_add(1, Ordering::Relaxed));
        let meta = VersionMeta { number: versions.len() as u64 + 1, ..Default::default() };
        versions.push(Arc::new(FunctionEntry {
            wasm: BlobHash([0; 32]),
            size: 1,
            version: index,
            uploaded_ms: index,
            limits: Default::default(),
            options: Default::default(),
            settings: Arc::new(settings),
            meta,
        }));
    }

    /// The number of requests since the last call.
    pub fn take_requests(&self) -> u64 {
        self.requests.swap(0, Ordering::Relaxed)
    }

    pub fn stored_bytes(&self, actor: &StoredActor) -> Vec<u8> {
        let StateKey { user, key } = state_key(actor.id());
        self.primary.value(&user, &key).expect("the actor should exist")
    }
}

impl StoreCluster for FakeCluster {
    fn versions(&self, _: &FunctionKey) -> Vec<Arc<FunctionEntry>> {
        self.versions.lock().clone()
    }

    fn catch_up(&self) -> StoreFuture<'_, ()> {
        Box::pin(ready(Ok(())))
    }

    fn has_session(&self) -> bool {
        !self.lost_session.load(Ordering::Relaxed)
    }

    fn session_is_over(&self, _: SessionId) -> bool {
        !self.has_session()
    }

    fn cut_phase(&self) -> Option<CutPhase> {
        self.cut.lock().map(|_| CutPhase::Copy)
    }

    fn copying_cut(&self, _: u64) -> StoreFuture<'_, Option<u64>> {
        Box::pin(ready(Ok(*self.cut.lock())))
    }

    fn abort_cut<'a>(&'a self, _: u64, _: &'a ActorId, _: ActorStoreError) -> StoreFuture<'a, ()> {
        *self.cut.lock() = None;
        Box::pin(ready(Ok(())))
    }

    fn wrap_key<'a>(&'a self, _: &'a ActorId, key: CipherKey) -> StoreFuture<'a, String> {
        Box::pin(ready(Ok(self.key.encrypt_text("", &key.expose()))))
    }

    fn unwrap_key<'a>(&'a self, _: &'a ActorId, wrapped: &'a str) -> StoreFuture<'a, CipherKey> {
        let key = self.key.decrypt_text("", wrapped).map(|key| key.parse().unwrap());
        Box::pin(ready(key.map_err(|error| ActorStoreError::Key(error.into()))))
    }

    fn list(&self, list: ListValues) -> StoreFuture<'_, Vec<ListedValue>> {
        let mut keys = self.primary.keys();
        keys.retain(|(key, _)| {
            key.key.starts_with(&list.prefix) && Some(key) > list.after.as_ref()
        });
        let values = keys.into_iter().map(|(key, stat)| ListedValue { key, stat });
        Box::pin(ready(Ok(values.take(list.limit as usize).collect())))
    }
}

impl GlobalTier for FakeCluster {
    fn runtime(&self) -> tokio::runtime::Handle {
        self.primary.runtime()
    }

    fn read(&self, to: Destination, op: ValueOp) -> StateFuture<'_, (OwnerResponse, Bytes)> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.primary.read(to, op)
    }

    fn stored_version(&self, _: &StateKey) -> Option<(ValueVersion, u64)> {
        self.replica.lock().as_ref().map(|(version, bytes)| (*version, bytes.len() as u64))
    }

    fn read_stored(
        &self,
        (_, wanted): (&StateKey, ValueVersion),
        chunks: Range<u64>,
        into: &mut [u8],
    ) -> Option<Vec<u128>> {
        let replica = self.replica.lock();
        let (_, bytes) = replica.as_ref().filter(|(version, _)| *version == wanted)?;
        let bytes = &bytes[(chunks.start * CHUNK) as usize..];
        let len = bytes.len().min(into.len());
        into[..len].copy_from_slice(&bytes[..len]);
        Some(Vec::new())
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> StateFuture<'_, (u64, WriteOutcome)> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if let Some(change) = self.before_next_write.lock().take() {
            change(self);
        }
        self.primary.write(to, write, body)
    }
}

pub fn id(key: &str) -> ActorId {
    ActorId { function: "alice/f".parse().unwrap(), key: key.parse().unwrap() }
}

/// The header with which a new activation claims an actor.
pub fn new_claim() -> ActorHeader {
    let owner = SessionId { node: NodeId(1), incarnation: Incarnation(1), opened: 1 };
    ActorHeader {
        owner: Some(owner),
        claim: rand::random(),
        creation: u128::MAX,
        generation: 1,
        ..Default::default()
    }
}

pub fn image(len: usize) -> ActorRecord {
    ActorRecord { kind: RecordKind::Image, bytes: (0..len).map(|at| (at % 251) as u8).collect() }
}

pub fn journal(text: &'static str) -> ActorRecord {
    ActorRecord { kind: RecordKind::Journal, bytes: text.into() }
}

impl ActorStore {
    pub(super) async fn activate(&self, key: &str) -> Result<StoredActor, ActorStoreError> {
        let seen = self.lookup(&id(key)).await?;
        Ok(self.claim(&id(key), seen.as_ref(), new_claim()).await?.0)
    }

    /// Activates the actor, and appends to its log.
    pub(super) async fn commit(&self, key: &str, records: &[ActorRecord]) -> StoredActor {
        let actor = self.activate(key).await.unwrap();
        self.append(&actor, actor.header(), records).await.unwrap()
    }

    pub(super) async fn checkpoint(
        &self,
        actor: &StoredActor,
        records: &[ActorRecord],
    ) -> Result<StoredActor, ActorStoreError> {
        let mut writer = self.rewrite(actor, actor.header()).await?;
        for record in records {
            writer.push(record).await?;
        }
        writer.commit().await
    }

    /// Activates the actor, and reads its records.
    pub(super) async fn wake(&self, key: &str) -> Result<Vec<ActorRecord>, ActorStoreError> {
        let (mut reader, mut records) = (self.read(&self.activate(key).await?), Vec::new());
        while let Some(record) = reader.next().await? {
            records.push(record);
        }
        Ok(records)
    }
}
