//! Offline recovery from the loss of a majority: rewrites a stopped node's Raft log so that the node
//! is the only member of its cluster, like etcd's `--force-new-cluster`.
//!
//! This deliberately breaks Raft's guarantee: entries that were committed without this node are
//! lost. Entries that the node has but does not know to be committed are kept, because a follower
//! learns of a commit only after the client has.
//!
//! The result is written as one snapshot that replaces the log, in the same atomic step with which
//! a follower installs a snapshot. A crash leaves either the old log or the recovered one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use faasm_cipher::KeyId;
use faasm_types::id::{ClusterId, FunctionKey, Incarnation, NodeId};
use faasm_wire::consensus::members::MemberCommand;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand, LogProposal, RequestId};
use faasm_wire::function::FunctionEntry;
use faasm_wire::state::shards::{ShardEntry, ShardId};
use faasm_wire::users::{UserCommand, UserRole, UserToken};
use raft::eraftpb::{EntryType, HardState};

use super::entry::encode_entry;
use super::machine::StateMachine;
use super::membership::members::MemberTable;
use super::membership::users::{FIRST_ADMIN, UserTable};
use super::raft::disk_thread::BlockingStore;
use super::raft::engine_disk::EngineDisk;
pub use super::raft::engine_reader::has_log;
use super::raft::engine_reader::{RaftLogLock, inspect};
use super::raft::fatal_error::FatalError;
use super::raft::group_config::GroupConfig;
use super::raft::log::{DiskWrite, LoadedLog, LogPosition};
use super::secrets::keyring::Keyring;
use super::shards::table::ShardTable;

/// How many log indexes recovery skips. Fencing tokens and sessions are numbered by log index, and
/// this node's shards may have seen some that its Raft log had not reached. Their successors must
/// be higher, or the shards would reject them.
const INDEX_GAP: u64 = 1_000_000_000;

#[derive(Debug, thiserror::Error)]
pub enum RaftRecoveryError {
    #[error(transparent)]
    Log(#[from] FatalError),
    #[error(
        "node {0} has not received the cluster's state, so there is nothing to recover from; use \
         another node, or restore a backup"
    )]
    Empty(NodeId),
    #[error("node {0} was removed from the cluster; use another node, or restore a backup")]
    Removed(NodeId),
    #[error("node {0} is a worker node, and has no data; use a storage node, or restore a backup")]
    Worker(NodeId),
    #[error("{} has changed since it was inspected; stop the node, and try again", .0.display())]
    Changed(PathBuf),
    #[error("failed to {step}: {reason}")]
    Rejected { step: &'static str, reason: String },
}

/// What recovery adds to the state of the survivor.
#[derive(Debug, Default)]
pub struct RecoveryInput {
    /// The newest epoch in each shard's log on this node, which may be ahead of the shard table.
    pub shard_epochs: BTreeMap<ShardId, u64>,
    /// A token to add to an admin.
    pub admin_token: Option<UserToken>,
}

/// What the Raft log of a stopped node says about its cluster.
#[derive(Debug)]
pub struct LoggedCluster {
    /// `None` if the cluster does not have its CA, which names it.
    pub id: Option<ClusterId>,
    /// Empty until the node has received the cluster's state.
    pub members: Vec<NodeId>,
}

impl LoggedCluster {
    /// Reads the log in `dir` without changing it. Blocks on disk I/O.
    pub fn read(dir: &Path) -> Result<Self, RaftRecoveryError> {
        let (loaded, _lock) = inspect(dir).map_err(FatalError::from)?;
        let machine = replay(&loaded)?;
        let members = machine.members();
        let id = members.ca().and_then(|ca| faasm_net::ca_cluster_id(&ca.cert_pem).ok());
        Ok(Self { id, members: members.all().keys().copied().collect() })
    }
}

/// The Raft log of a stopped node, with every entry applied. It holds the log's file lock, so the
/// node cannot start meanwhile. Nothing on disk changes before [`OfflineLog::commit`].
pub struct OfflineLog {
    me: NodeId,
    dir: PathBuf,
    lock: RaftLogLock,
    machine: StateMachine,
    hard_state: HardState,
}

impl OfflineLog {
    /// Loads the log in `dir`. Blocks on disk I/O.
    pub fn open(dir: &Path, me: NodeId) -> Result<Self, RaftRecoveryError> {
        let (loaded, lock) = inspect(dir).map_err(FatalError::from)?;
        let machine = replay(&loaded)?;
        if machine.members().was_removed(me) {
            return Err(RaftRecoveryError::Removed(me));
        }
        if machine.members().is_worker(me) {
            return Err(RaftRecoveryError::Worker(me));
        }
        if machine.members().get(me).is_none() {
            return Err(RaftRecoveryError::Empty(me));
        }
        Ok(Self { me, dir: dir.to_owned(), lock, machine, hard_state: loaded.hard_state })
    }

    pub fn last_index(&self) -> u64 {
        self.machine.applied()
    }

    /// The number of entries that this node does not know to be committed.
    pub fn unconfirmed_entries(&self) -> u64 {
        self.last_index() - self.hard_state.commit
    }

    pub fn members(&self) -> &MemberTable {
        self.machine.members()
    }

    pub fn users(&self) -> &UserTable {
        self.machine.users()
    }

    pub fn shards(&self) -> &ShardTable {
        self.machine.shards()
    }

    pub fn functions(&self) -> &BTreeMap<FunctionKey, Arc<FunctionEntry>> {
        self.machine.functions()
    }

    /// All retained versions of all functions, including the current ones.
    pub fn versions(&self) -> impl Iterator<Item = (&FunctionKey, &Arc<FunctionEntry>)> {
        self.machine.retained_versions()
    }

    /// The keys that encrypt secrets and are not in the key directory `dir`.
    pub fn missing_keys(&self, dir: &Path) -> std::io::Result<Vec<KeyId>> {
        let keyring = Keyring::default();
        keyring.open(dir)?;
        let registered = self.machine.secrets.keys().iter().copied();
        Ok(registered.filter(|id| keyring.get(*id).is_none()).collect())
    }

    /// Whether this node already is the only member, and needs no other node for a quorum.
    pub fn is_sole_member(&self) -> bool {
        let alone = GroupConfig::new(vec![self.me], Vec::new());
        self.members().all().len() == 1 && *self.machine.conf() == alone
    }

    /// The admin who receives [`RecoveryInput::admin_token`].
    pub fn admin(&self) -> Option<&str> {
        choose_admin(self.users())
    }

    /// Computes the recovered state without writing it.
    pub fn prepare(&self, input: RecoveryInput) -> Result<RecoveredState, RaftRecoveryError> {
        let mut machine = self.machine.clone();
        make_sole_member(&mut machine, self.me, input)?;
        Ok(RecoveredState(machine))
    }

    /// Replaces the log with the recovered state. It is durable on return.
    pub fn commit(self, state: &RecoveredState) -> Result<(), RaftRecoveryError> {
        // The engine takes the lock itself, so the node could run in between.
        drop(self.lock);
        let (mut disk, loaded) = EngineDisk::open(&self.dir).map_err(FatalError::from)?;
        let last_index = loaded.entries.last().map_or(loaded.base.index, |entry| entry.index);
        if loaded.hard_state != self.hard_state || last_index != self.machine.applied() {
            return Err(RaftRecoveryError::Changed(self.dir));
        }
        let snapshot = LogPosition { index: state.0.applied(), term: self.hard_state.term + 1 };
        let hard_state =
            HardState { term: snapshot.term, commit: snapshot.index, ..HardState::default() };
        let write = DiskWrite::Reset { hard_state, snapshot, data: state.0.snapshot().into() };
        Ok(disk.perform_write(&write, true).map_err(FatalError::from)?)
    }
}

/// The state of a cluster whose only member is the survivor.
pub struct RecoveredState(StateMachine);

/// Applies all entries, whether or not they are known to be committed. Configuration changes are
/// skipped, because recovery replaces the configuration.
fn replay(loaded: &LoadedLog) -> Result<StateMachine, FatalError> {
    loaded.validate()?;
    let mut machine = match &loaded.snapshot {
        Some((_, data)) => StateMachine::restore(data)?,
        None => StateMachine::default(),
    };
    let snapshot_index = machine.applied();
    for entry in loaded.entries.iter().filter(|entry| entry.index > snapshot_index) {
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            machine.apply(entry.index, &entry.data)?;
            machine.check_version()?;
        } else {
            machine.skip(entry.index);
        }
    }
    Ok(machine)
}

fn choose_admin(users: &UserTable) -> Option<&str> {
    let admins = users.all().iter().filter(|(_, user)| user.role == UserRole::Admin);
    admins.map(|(name, _)| name.as_str()).min_by_key(|name| *name != FIRST_ADMIN)
}

fn make_sole_member(
    machine: &mut StateMachine,
    me: NodeId,
    input: RecoveryInput,
) -> Result<(), RaftRecoveryError> {
    machine.reconfigure(machine.applied() + INDEX_GAP, GroupConfig::new(vec![me], Vec::new()));
    // Ordinary commands keep every table consistent, for example by releasing a session's locks.
    let sessions: Vec<_> = machine.sessions().map(|session| session.id).collect();
    for session in sessions {
        execute(machine, me, "end a session", ConsensusCommand::ExpireSession { session })?;
    }
    let others: Vec<_> = machine.members().all().keys().copied().filter(|id| *id != me).collect();
    for node in others {
        let remove = ConsensusCommand::Member(MemberCommand::Remove { node });
        execute(machine, me, "remove a member", remove)?;
    }
    let undrain = MemberCommand::SetDraining { node: me, draining: false };
    execute(machine, me, "return the node to service", ConsensusCommand::Member(undrain))?;
    if let Some(token) = input.admin_token {
        let name = choose_admin(machine.users()).unwrap_or(FIRST_ADMIN).to_owned();
        let put = ConsensusCommand::User(UserCommand::PutToken { name, token });
        execute(machine, me, "create an admin token", put)?;
    }
    let shards = machine.shards().iter().map(|(id, shard)| {
        let logged = input.shard_epochs.get(&id).copied().unwrap_or(0);
        let (epoch, revision) = (shard.epoch.max(logged) + 1, shard.revision + 1);
        (id, ShardEntry { epoch, revision, owner: me, in_sync: vec![me], targets: vec![me] })
    });
    machine.shards = Arc::new(ShardTable::restore(shards.collect()).map_err(FatalError::from)?);
    Ok(())
}

/// Applies a command as the next proposal of `me`.
fn execute(
    machine: &mut StateMachine,
    me: NodeId,
    step: &'static str,
    command: ConsensusCommand,
) -> Result<(), RaftRecoveryError> {
    let (incarnation, last) = machine.nodes.get(&me).map_or((Incarnation(0), 0), |record| {
        (record.responses.incarnation(), record.responses.highest_number())
    });
    let id = RequestId { node: me, incarnation, number: last + 1 };
    let entry = encode_entry(&LogProposal { id, command });
    match machine.apply(machine.applied() + 1, &entry).map_err(FatalError::from)?.response {
        CommandResponse::Done => Ok(()),
        CommandResponse::Rejected(reason) => Err(RaftRecoveryError::Rejected { step, reason }),
        other => Err(RaftRecoveryError::Rejected { step, reason: format!("{other:?}") }),
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
