//! Recovers from the data directory of one stopped node: it rebuilds the cluster after a majority
//! was lost, and salvages shards that have no complete replica.
//!
//! An inspection changes nothing. The Raft log is rewritten last. The steps before it are harmless
//! to the old cluster and are repeated by the next attempt, so an interrupted recovery can simply be
//! run again.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use faasm_blobs::offline::has_intact_blob;
use faasm_consensus::membership::identity::{DataIdentityError, read_identity};
use faasm_consensus::protocol::marker::{self, VersionMarkerError};
use faasm_consensus::recovery::{OfflineLog, RaftRecoveryError, RecoveryInput};
use faasm_state::store::StoreError;
use faasm_state::store::offline::OfflineStore;
use faasm_types::id::{ClusterId, NodeId};
use faasm_util::clock::now_ms;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::protocol::ProtocolRange;
use faasm_wire::state::replicas::ReplicaEpoch;
use faasm_wire::state::shards::{SHARDS, ShardId};
use faasm_wire::users::{UserRole, UserToken};
use rustix::fs::{FlockOperation, flock};
use serde::Serialize;

use super::shard_health::request_repair;
use super::shard_report::ShardReport;
use super::stores::{self, StoreCheckError};
use super::{BLOBS_DIR, KEYS_DIR, RAFT_DIR, STATE_DIR};

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(
        "{} is not the data directory of a node that has been started, or lacks its raft/ or \
         identity.json; put those back, or else replace the node or restore a backup",
        .0.display()
    )]
    NotANode(PathBuf),
    #[error("{} is in use by a running node or by another recovery; stop it first", .0.display())]
    InUse(PathBuf),
    #[error(
        "{0} is not assigned to {1}; choose one of the nodes that `faasm shards --all` lists for it"
    )]
    NotAssigned(ShardId, NodeId),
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
    #[error(transparent)]
    Stores(#[from] StoreCheckError),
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

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IncompleteFunction {
    pub function: String,
    pub version: u64,
    /// The hashes of the missing or corrupt blobs.
    pub blobs: Vec<String>,
}

/// What a recovery covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryScope {
    /// The node becomes the only member, and serves all shards.
    Cluster,
    /// The node's replicas of these shards serve if no other is complete. The members stay.
    Shards(BTreeSet<ShardId>),
}

/// A stopped node that was inspected for recovery. It cannot start while this value exists.
pub struct Recovery {
    dir: PathBuf,
    me: NodeId,
    cluster: ClusterId,
    /// Whether a store is missing, without which an only member does not start.
    has_lost_stores: bool,
    scope: RecoveryScope,
    others: Vec<RemovedMember>,
    log: OfflineLog,
    store: OfflineStore,
    shard_epochs: BTreeMap<ShardId, u64>,
    /// The replicas whose loss must be accepted before they can serve.
    incomplete: Vec<ShardId>,
    report: RecoveryReport,
}

impl Recovery {
    /// Reads the data directory and works out what recovery would lose. Blocks on disk I/O.
    pub fn inspect(dir: &Path, scope: RecoveryScope) -> Result<Self, RecoveryError> {
        marker::check(dir, ProtocolRange::supported())?;
        let raft_dir = dir.join(RAFT_DIR);
        let identity = read_identity(dir)?.filter(|_| raft_dir.exists());
        let (me, cluster) = identity.ok_or_else(|| RecoveryError::NotANode(dir.to_owned()))?;
        if is_locked(&raft_dir) {
            return Err(RecoveryError::InUse(dir.to_owned()));
        }
        let last_write_ms = modified_ms(&raft_dir.join("confirmed"));
        let log = OfflineLog::open(&raft_dir, me)?;
        let store = OfflineStore::open(&dir.join(STATE_DIR))?;
        let others = log.members().all().values().filter(|member| member.node != me);
        let others: Vec<_> = others
            .map(|it| RemovedMember { node: it.node.to_string(), http: it.http.clone() })
            .collect();
        let keys_dir = dir.join(KEYS_DIR);
        let missing_keys =
            log.missing_keys(&keys_dir).map_err(|error| RecoveryError::Io(keys_dir, error))?;
        let report = RecoveryReport {
            missing_keys: missing_keys.iter().map(ToString::to_string).collect(),
            node: me.to_string(),
            removed: if scope == RecoveryScope::Cluster { others.clone() } else { Vec::new() },
            last_index: log.last_index(),
            last_write_ms,
            unconfirmed_entries: log.unconfirmed_entries(),
            functions: log.functions().len(),
            ..RecoveryReport::default()
        };
        let mut recovery = Self {
            dir: dir.to_owned(),
            me,
            cluster,
            has_lost_stores: stores::lost_stores(dir, me, cluster)?.any(),
            scope,
            others,
            log,
            store,
            shard_epochs: BTreeMap::new(),
            incomplete: Vec::new(),
            report,
        };
        recovery.inspect_shards(me)?;
        if recovery.scope == RecoveryScope::Cluster {
            recovery.inspect_functions(me)?;
        }
        Ok(recovery)
    }

    fn inspect_shards(&mut self, me: NodeId) -> Result<(), RecoveryError> {
        let is_earlier_state = stores::has_earlier_state(&self.dir, me, self.cluster)?;
        for id in (0..SHARDS).map(ShardId) {
            if matches!(&self.scope, RecoveryScope::Shards(shards) if !shards.contains(&id)) {
                continue;
            }
            let mut replica = self.store.inspect(id)?;
            if is_earlier_state {
                let problem = "it is not the state with which the node last ran";
                replica.salvage.problems.push(problem.to_owned());
            }
            self.shard_epochs.insert(id, ReplicaEpoch(replica.salvage.epoch).shard_epoch());
            let entry = self.log.shards().get(id);
            let is_in_sync = entry.is_none_or(|entry| entry.in_sync.contains(&me));
            // The only member of a cluster is in sync by definition.
            let must_rejoin = !is_in_sync && self.scope != RecoveryScope::Cluster;
            if must_rejoin && entry.is_some_and(|entry| !entry.targets.contains(&me)) {
                return Err(RecoveryError::NotAssigned(id, me));
            }
            if must_rejoin || !replica.salvage.is_intact() {
                self.incomplete.push(id);
            }
            if entry.is_some() {
                self.report.shards.add(id, &replica, is_in_sync);
            }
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

    /// The other members, which must be stopped.
    pub fn other_members(&self) -> &[RemovedMember] {
        &self.others
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Whether the recovery would change anything. It would not after a recovery.
    pub fn is_needed(&self) -> bool {
        self.changes_members() || self.has_lost_stores || !self.incomplete.is_empty()
    }

    /// Whether the recovery makes the node the only member, which it is not yet.
    pub fn changes_members(&self) -> bool {
        self.scope == RecoveryScope::Cluster && !self.log.is_sole_member()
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

    /// Accepts the loss in the report. If that [changes the members](Self::changes_members), it also
    /// registers `admin_token`.
    pub fn apply(self, admin_token: Option<&str>) -> Result<(), RecoveryError> {
        let admin_token = admin_token.map(|token| UserToken {
            hash: TokenHash::of(token),
            label: "created by faasm recover".to_owned(),
            created_ms: now_ms(),
            expires_ms: 0,
        });
        let changes_members = self.changes_members();
        let input = RecoveryInput { shard_epochs: self.shard_epochs, admin_token };
        let state = changes_members.then(|| self.log.prepare(input)).transpose()?;
        request_repair(&self.dir).map_err(|error| RecoveryError::Io(self.dir.clone(), error))?;
        self.store.accept_loss(&self.incomplete)?;
        if self.scope == RecoveryScope::Cluster {
            stores::accept_loss(&self.dir, self.me, self.cluster)?;
        }
        Ok(state.map_or(Ok(()), |state| self.log.commit(&state))?)
    }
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
