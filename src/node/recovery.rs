//! Rebuilds a cluster from the data directory of one stopped node, after a majority was lost.
//!
//! The Raft log is rewritten last. The steps before it are harmless to the old cluster and are
//! repeated by the next attempt, so an interrupted recovery can simply be run again.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use faasm_blobs::offline::has_intact_blob;
use faasm_consensus::membership::identity::{DataIdentityError, read_identity};
use faasm_consensus::protocol::marker::{self, VersionMarkerError};
use faasm_consensus::recovery::{OfflineLog, RaftRecoveryError, RecoveryInput};
use faasm_state::State;
use faasm_state::store::{OpenedShard, ShardStore, StoreError, StoreOptions};
use faasm_state::tree_repair::repair_trees;
use faasm_types::id::{ClusterId, NodeId};
use faasm_util::clock::now_ms;
use faasm_wire::members::TokenHash;
use faasm_wire::protocol::ProtocolRange;
use faasm_wire::replicas::ReplicaEpoch;
use faasm_wire::shards::{ShardEntry, ShardId};
use faasm_wire::users::{UserRole, UserToken};
use rustix::fs::{FlockOperation, flock};
use serde::Serialize;

use super::{BLOBS_DIR, KEYS_DIR, RAFT_DIR, STATE_DIR};

/// Exists from a recovery until the node has repaired the file trees, which needs a running cluster.
const REPAIR_MARKER: &str = "repair-files";
const REPAIR_RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("{} is not the data directory of a node that has been started", .0.display())]
    NotANode(PathBuf),
    #[error("{} is in use by a running node or by another recovery; stop it first", .0.display())]
    InUse(PathBuf),
    #[error("failed to access {}: {}", .0.display(), .1)]
    Io(PathBuf, std::io::Error),
    #[error(transparent)]
    Identity(#[from] DataIdentityError),
    #[error(transparent)]
    Version(#[from] VersionMarkerError),
    #[error(transparent)]
    Raft(#[from] RaftRecoveryError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What recovery removes, and what may be lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RecoveryReport {
    /// The surviving node.
    pub node: String,
    /// The members that are removed.
    pub removed: Vec<RemovedMember>,
    /// The last entry of the survivor's Raft log. Later entries are lost.
    pub last_index: u64,
    /// When the survivor last wrote its Raft log, in milliseconds since 1970.
    pub last_write_ms: Option<u64>,
    /// The entries that are kept although the survivor does not know them to be committed.
    pub unconfirmed_entries: u64,
    pub shards: ShardReport,
    /// The number of functions.
    pub functions: usize,
    /// The functions whose module, layers or snapshot the survivor lacks.
    pub incomplete_functions: Vec<IncompleteFunction>,
    /// Earlier versions that lack blobs, to which a function cannot be rolled back.
    pub incomplete_versions: Vec<IncompleteFunction>,
    /// The ids of the keys that the survivor lacks. Secrets that they encrypt are unreadable.
    pub missing_keys: Vec<String>,
    /// The functions that are pinned only to removed nodes.
    pub pinned_functions: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemovedMember {
    pub node: String,
    pub http: String,
}

/// The shards by the state of the survivor's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ShardReport {
    /// The replica was in sync when the survivor last heard from the cluster.
    pub in_sync: Vec<u16>,
    /// The replica may lack acknowledged writes.
    pub out_of_date: Vec<u16>,
    /// There is no usable replica, so the shard starts empty.
    pub lost: Vec<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IncompleteFunction {
    pub function: String,
    pub version: u64,
    /// The hashes of the missing or corrupt blobs.
    pub blobs: Vec<String>,
}

/// A stopped node that was inspected for recovery. It cannot start while this value exists.
pub struct Recovery {
    dir: PathBuf,
    cluster: ClusterId,
    log: OfflineLog,
    /// `None` if the node has no state directory. Opening would create one, and the node could then
    /// no longer tell that it has lost its replicas.
    store: Option<ShardStore>,
    shard_epochs: BTreeMap<ShardId, u64>,
    /// The replicas that are corrupt or partly imported.
    unusable: Vec<ShardId>,
    report: RecoveryReport,
}

impl Recovery {
    /// Reads the data directory and works out what recovery would lose. Blocks on disk I/O.
    pub fn inspect(dir: &Path) -> Result<Self, RecoveryError> {
        marker::check(dir, ProtocolRange::supported())?;
        let raft_dir = dir.join(RAFT_DIR);
        let identity = read_identity(dir)?.filter(|_| raft_dir.exists());
        let (me, cluster) = identity.ok_or_else(|| RecoveryError::NotANode(dir.to_owned()))?;
        if is_locked(&raft_dir) {
            return Err(RecoveryError::InUse(dir.to_owned()));
        }
        let last_write_ms = modified_ms(&raft_dir.join("confirmed"));
        let log = OfflineLog::open(&raft_dir, me)?;
        let has_store = dir.join(STATE_DIR).join("log").exists();
        let store = has_store.then(|| open_store(dir)).transpose()?;
        let others = log.members().all().values().filter(|member| member.node != me);
        let removed = others.map(|member| RemovedMember {
            node: member.node.to_string(),
            http: member.http.clone(),
        });
        let keys_dir = dir.join(KEYS_DIR);
        let missing_keys =
            log.missing_keys(&keys_dir).map_err(|error| RecoveryError::Io(keys_dir, error))?;
        let report = RecoveryReport {
            missing_keys: missing_keys.iter().map(ToString::to_string).collect(),
            node: me.to_string(),
            removed: removed.collect(),
            last_index: log.last_index(),
            last_write_ms,
            unconfirmed_entries: log.unconfirmed_entries(),
            functions: log.functions().len(),
            ..RecoveryReport::default()
        };
        let (dir, shard_epochs, unusable) = (dir.to_owned(), BTreeMap::new(), Vec::new());
        let mut recovery = Self { dir, cluster, log, store, shard_epochs, unusable, report };
        recovery.inspect_shards(me)?;
        recovery.inspect_functions(me)?;
        Ok(recovery)
    }

    fn inspect_shards(&mut self, me: NodeId) -> Result<(), RecoveryError> {
        for (id, entry) in self.log.shards().iter() {
            let replica = match &self.store {
                Some(store) => store.shard_status(id)?,
                None => OpenedShard { is_new: true, ..OpenedShard::default() },
            };
            let (epoch, _) = *replica.epoch_starts.last().unwrap_or(&replica.base);
            self.shard_epochs.insert(id, ReplicaEpoch(epoch).shard_epoch());
            if replica.blank {
                self.unusable.push(id);
            }
            self.report.shards.add(id, entry, &replica, me);
        }
        Ok(())
    }

    fn inspect_functions(&mut self, me: NodeId) -> Result<(), RecoveryError> {
        let dir = self.dir.join(BLOBS_DIR);
        // Functions share blobs, such as the Python interpreter, so each is verified only once.
        let mut verified = BTreeMap::new();
        for (key, entry) in self.log.versions() {
            let is_current = self.log.functions().get(key) == Some(entry);
            let mut blobs = Vec::new();
            for blob in entry.blobs() {
                let is_intact = match verified.entry(blob.hash) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(unknown) => *unknown.insert(
                        has_intact_blob(&dir, &blob.hash)
                            .map_err(|error| RecoveryError::Io(dir.clone(), error))?,
                    ),
                };
                if !is_intact {
                    blobs.push(blob.hash.to_string());
                }
            }
            if !blobs.is_empty() {
                let list = match is_current {
                    true => &mut self.report.incomplete_functions,
                    false => &mut self.report.incomplete_versions,
                };
                let (function, version) = (key.to_string(), entry.meta.number);
                list.push(IncompleteFunction { function, version, blobs });
            }
            if is_current && !entry.options.pin.is_empty() && !entry.options.pin.contains(&me) {
                self.report.pinned_functions.push(key.to_string());
            }
        }
        Ok(())
    }

    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Whether the node depends on other members. It does not after a recovery.
    pub fn is_needed(&self) -> bool {
        !self.log.is_sole_member()
    }

    /// Whether `token` authenticates an admin according to the survivor.
    pub fn is_admin_token(&self, token: &str) -> bool {
        let user = self.log.users().authenticate(TokenHash::of(token), now_ms());
        user.is_some_and(|(_, user)| user.role == UserRole::Admin)
    }

    /// The user for whom [`Recovery::apply`] registers a new token.
    pub fn admin(&self) -> Option<&str> {
        self.log.admin()
    }

    /// Makes the node the only member of its cluster, and registers `admin_token` if there is one.
    pub fn apply(self, admin_token: Option<&str>) -> Result<(), RecoveryError> {
        let admin_token = admin_token.map(|token| UserToken {
            hash: TokenHash::of(token),
            label: "created by faasm recover".to_owned(),
            created_ms: now_ms(),
            expires_ms: 0,
        });
        let input = RecoveryInput { shard_epochs: self.shard_epochs, admin_token };
        let state = self.log.prepare(input)?;
        let store = self.store.map_or_else(|| open_store(&self.dir), Ok)?;
        let marker = self.dir.join(REPAIR_MARKER);
        std::fs::write(&marker, "")
            .and_then(|()| std::fs::File::open(&self.dir)?.sync_all())
            .map_err(|error| RecoveryError::Io(marker, error))?;
        // A blank replica would wait forever for another one to be rebuilt from.
        store.wipe_all(&self.unusable, false)?;
        Ok(self.log.commit(&state)?)
    }
}

/// Completes a recovery on the running node. Does nothing if there was none.
pub(super) async fn finish(dir: PathBuf, state: State) {
    let marker = dir.join(REPAIR_MARKER);
    if !marker.exists() {
        return;
    }
    while let Err(error) = repair_trees(&state).await {
        tracing::debug!(%error, "failed to repair the file trees; retrying");
        tokio::time::sleep(REPAIR_RETRY_DELAY).await;
    }
    tracing::info!("checked the file trees after the recovery");
    if let Err(error) = std::fs::remove_file(&marker) {
        tracing::warn!(%error, "failed to remove {}", marker.display());
    }
}

impl ShardReport {
    fn add(&mut self, id: ShardId, entry: &ShardEntry, replica: &OpenedShard, me: NodeId) {
        let list = match (replica.blank || replica.is_new, entry.in_sync.contains(&me)) {
            (true, _) => &mut self.lost,
            (false, true) => &mut self.in_sync,
            (false, false) => &mut self.out_of_date,
        };
        list.push(id.0);
    }
}

/// Without peers, the store reports a corrupt log instead of discarding it.
fn open_store(dir: &Path) -> Result<ShardStore, StoreError> {
    ShardStore::open(StoreOptions { has_peers: false, ..StoreOptions::new(dir.join(STATE_DIR)) }, 0)
}

/// Whether another process holds raft-engine's lock. This only improves the error message: opening
/// the log takes the lock.
fn is_locked(raft_dir: &Path) -> bool {
    std::fs::File::open(raft_dir.join("log/LOCK"))
        .is_ok_and(|file| flock(&file, FlockOperation::NonBlockingLockExclusive).is_err())
}

fn modified_ms(path: &Path) -> Option<u64> {
    let since = std::fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    u64::try_from(since.as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_classified_by_the_survivors_replica() {
        let (me, other) = (NodeId(1), NodeId(2));
        let entry = |in_sync: &[NodeId]| ShardEntry {
            epoch: 1,
            revision: 1,
            owner: other,
            in_sync: in_sync.to_vec(),
            targets: vec![other, me],
        };
        let intact = OpenedShard::default();
        let blank = OpenedShard { blank: true, ..OpenedShard::default() };
        let absent = OpenedShard { is_new: true, ..OpenedShard::default() };
        let mut report = ShardReport::default();
        report.add(ShardId(0), &entry(&[other, me]), &intact, me);
        report.add(ShardId(1), &entry(&[other]), &intact, me);
        report.add(ShardId(2), &entry(&[other, me]), &blank, me);
        report.add(ShardId(3), &entry(&[other]), &absent, me);
        assert_eq!(
            report,
            ShardReport { in_sync: vec![0], out_of_date: vec![1], lost: vec![2, 3] }
        );
    }
}
