//! The replicated state machine: functions, artifacts, sessions, and the tables of members, users,
//! shards and locks. It is deterministic, so nodes that have applied the same log prefix have the
//! same state.

use std::collections::BTreeMap;
use std::sync::Arc;

use faasm_types::id::{BlobHash, FunctionKey, Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use faasm_wire::consensus::members::{KeyHash, MemberCommand};
use faasm_wire::consensus::{CommandResponse, ConsensusCommand, LogProposal, RequestId, SessionId};
use faasm_wire::function::{FunctionEntry, FunctionPut, FunctionSettings, quota_bytes};
use faasm_wire::state::shards::StateKey;
use faasm_wire::users::UserCommand;

use super::audit::table::AuditTable;
use super::cut::table::CutTable;
use super::domains::DomainTable;
use super::entry;
use super::history::VersionHistory;
use super::locks::commands::LockProposer;
use super::locks::table::{LockChange, LockTable};
use super::membership::members::{MAX_NODES, MemberTable};
use super::membership::users::UserTable;
use super::membership::voters::{self, VoterHealthMap};
use super::placement::table::PlacementTable;
use super::protocol::table::ProtocolTable;
use super::raft::dedup::{ProposalStatus, RecentResponses};
use super::raft::group_config::GroupConfig;
use super::rejection::{FunctionQuotaError, rejected};
use super::secrets::table::SecretTable;
use super::shards::table::ShardTable;

/// The size limit of the function registry, which every node keeps in memory and every snapshot
/// contains.
pub const MAX_REGISTRY_BYTES: usize = 32 << 20;
/// Beyond this limit, recording an artifact evicts the oldest one.
pub const MAX_ARTIFACTS: usize = 50_000;
pub const MAX_PINNED_NODES: usize = 256;
pub const MAX_HTTP_ADDRESS_BYTES: usize = 256;
/// The fixed cost of a registry entry, in addition to its names, pinned nodes and settings.
const ENTRY_OVERHEAD_BYTES: usize = 160;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveSession {
    pub id: SessionId,
    /// The HTTP address that the node announced.
    pub http: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeRecord {
    pub(super) responses: RecentResponses,
    pub(super) session: Option<LiveSession>,
    /// The id of the node's log, recorded when it opens its first session.
    pub(super) log_id: Option<u64>,
}

impl NodeRecord {
    fn new(incarnation: Incarnation) -> Self {
        Self { responses: RecentResponses::new(incarnation), session: None, log_id: None }
    }
}

/// A change to the state machine, used to update the local replica and to track sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineChange {
    /// A function was registered, or deleted if the entry is `None`.
    Function(FunctionKey, Option<Arc<FunctionEntry>>),
    /// The earlier version with this number is no longer retained.
    VersionDropped(FunctionKey, u64),
    /// An earlier version was released, or its secrets were encrypted.
    EarlierVersionReplaced(FunctionKey, Arc<FunctionEntry>),
    Artifact(BlobHash, u64, BlobHash),
    ArtifactEvicted(BlobHash, u64),
    SessionOpened(LiveSession),
    SessionEnded(SessionId),
    Members(Arc<MemberTable>),
    Protocol(Arc<ProtocolTable>),
    Placement(Arc<PlacementTable>),
    Cut(CutTable),
    Users(Arc<UserTable>),
    Secrets(Arc<SecretTable>),
    Audit(Arc<AuditTable>),
    Shards(Arc<ShardTable>),
    /// A global lock was granted, released or rejected.
    Lock(LockChange),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedEntry {
    /// The request that proposed it.
    pub id: RequestId,
    /// The index at which the proposal was first applied.
    pub index: u64,
    pub response: CommandResponse,
    /// Empty for a duplicate proposal.
    pub changes: Vec<MachineChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StateMachine {
    pub(super) applied: u64,
    pub(super) functions: BTreeMap<FunctionKey, Arc<FunctionEntry>>,
    /// The size of the current versions. The history gets what is left of the limit.
    pub(super) registry_bytes: usize,
    pub(super) history: VersionHistory,
    pub(super) artifacts: BTreeMap<(BlobHash, u64), (u64, BlobHash)>,
    pub(super) nodes: BTreeMap<NodeId, NodeRecord>,
    pub(super) members: Arc<MemberTable>,
    pub(super) users: Arc<UserTable>,
    pub(super) secrets: Arc<SecretTable>,
    pub(super) audit: Arc<AuditTable>,
    pub(super) conf: GroupConfig,
    pub(super) protocol: Arc<ProtocolTable>,
    pub(super) placement: Arc<PlacementTable>,
    pub(super) shards: Arc<ShardTable>,
    pub(super) locks: LockTable,
    pub(super) cut: CutTable,
}

impl StateMachine {
    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn functions(&self) -> &BTreeMap<FunctionKey, Arc<FunctionEntry>> {
        &self.functions
    }

    /// The module hash, engine and artifact hash of each recorded artifact.
    pub fn artifacts(&self) -> impl Iterator<Item = (BlobHash, u64, BlobHash)> {
        self.artifacts.iter().map(|((wasm, engine), (_, artifact))| (*wasm, *engine, *artifact))
    }

    pub fn sessions(&self) -> impl Iterator<Item = &LiveSession> {
        self.nodes.values().filter_map(|node| node.session.as_ref())
    }

    pub fn session(&self, node: NodeId) -> Option<&LiveSession> {
        self.nodes.get(&node)?.session.as_ref()
    }

    /// The id of a node's log, if the node has ever had a session.
    pub fn log_id(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node)?.log_id
    }

    pub fn members(&self) -> &Arc<MemberTable> {
        &self.members
    }

    pub fn users(&self) -> &Arc<UserTable> {
        &self.users
    }

    /// The log index and the response of a proposal, if it is in the deduplication window.
    pub fn cached_response(&self, id: RequestId) -> Option<(u64, CommandResponse)> {
        match self.nodes.get(&id.node)?.responses.status(id) {
            ProposalStatus::Duplicate(index, response) => Some((index, response)),
            ProposalStatus::Fresh | ProposalStatus::Stale => None,
        }
    }

    pub fn shards(&self) -> &Arc<ShardTable> {
        &self.shards
    }

    /// The epoch of the shard of `key`, or 0 if the shard has not been created yet.
    pub fn shard_epoch(&self, key: &StateKey) -> u64 {
        self.shards.get(key.shard()).map_or(0, |shard| shard.epoch)
    }

    pub fn locks(&self) -> &LockTable {
        &self.locks
    }

    /// The health of each node according to the replicated state, for choosing voters.
    pub fn node_health(&self) -> VoterHealthMap {
        let live = |node| self.session(node).is_some();
        voters::node_health(&self.conf, &self.members, &self.placement, live)
    }

    pub fn conf(&self) -> &GroupConfig {
        &self.conf
    }

    /// The initial state of a new group.
    pub fn bootstrap(index: u64, conf: GroupConfig) -> Self {
        Self { applied: index, conf, ..Self::default() }
    }

    /// Applies the configuration change at `index`.
    pub fn reconfigure(&mut self, index: u64, conf: GroupConfig) {
        self.applied = index;
        self.conf = conf;
    }

    /// Applies a no-op entry, such as the first entry of a new leader.
    pub fn skip(&mut self, index: u64) {
        self.applied = index;
    }

    /// Applies the entry at `index`. An error means that a newer build wrote the entry. It is
    /// fatal, because skipping the entry would make this node's state diverge.
    pub fn apply(&mut self, index: u64, entry: &[u8]) -> Result<AppliedEntry, MalformedMessage> {
        let LogProposal { id, command } = entry::decode_entry(entry)?;
        self.applied = index;
        let reject = |reason| {
            let response = CommandResponse::Rejected(reason);
            Ok(AppliedEntry { id, index, response, changes: vec![] })
        };
        let record = self.nodes.get(&id.node);
        match record.map_or(ProposalStatus::Fresh, |record| record.responses.status(id)) {
            ProposalStatus::Duplicate(index, response) => {
                Ok(AppliedEntry { id, index, response, changes: vec![] })
            }
            ProposalStatus::Stale => reject(self.stale_reason(id)),
            ProposalStatus::Fresh if self.members.was_removed(id.node) => {
                reject(format!("node {} was removed from the cluster", id.node))
            }
            ProposalStatus::Fresh if record.is_none() && self.nodes.len() >= MAX_NODES => {
                reject(format!("a cluster can have at most {MAX_NODES} nodes"))
            }
            ProposalStatus::Fresh => {
                let mut changes = Vec::new();
                let response = self.execute(index, id, command, &mut changes);
                self.release_session_locks(index, &mut changes);
                self.close_orphaned_cut(&mut changes);
                let record =
                    self.nodes.entry(id.node).or_insert_with(|| NodeRecord::new(id.incarnation));
                record.responses.record(id, index, response.clone());
                Ok(AppliedEntry { id, index, response, changes })
            }
        }
    }

    fn stale_reason(&self, id: RequestId) -> String {
        let newest = self.nodes.get(&id.node).map_or(Incarnation(0), |n| n.responses.incarnation());
        if id.incarnation < newest {
            format!(
                "node {} previously ran as incarnation {newest}, but is now {}: its data \
                 directory was lost or restored from an old copy",
                id.node, id.incarnation
            )
        } else {
            format!("proposal {} from node {} is too old", id.number, id.node)
        }
    }

    fn execute(
        &mut self,
        index: u64,
        id: RequestId,
        command: ConsensusCommand,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        match command {
            ConsensusCommand::PutFunction { user, name, entry } => {
                self.put_function(index, &user, &name, entry, changes)
            }
            ConsensusCommand::PutFunctionWithSettings(put) => {
                let FunctionPut { user, name, mut entry, settings } = *put;
                match FunctionSettings::from_json(&settings) {
                    Ok(settings) => entry.settings = Arc::new(settings),
                    Err(reason) => return CommandResponse::Rejected(reason.to_string()),
                }
                self.put_function(index, &user, &name, entry, changes)
            }
            ConsensusCommand::PutVersion(put) => self.put_version(index, &put, changes),
            ConsensusCommand::ReleaseVersion(release) => self.release_version(&release, changes),
            ConsensusCommand::DeleteFunction { user, name } => {
                self.delete_function(&user, &name, changes)
            }
            ConsensusCommand::RecordArtifact { wasm, engine, artifact } => {
                self.artifacts.insert((wasm, engine), (index, artifact));
                changes.push(MachineChange::Artifact(wasm, engine, artifact));
                self.evict_artifact(changes);
                CommandResponse::Done
            }
            ConsensusCommand::ForgetArtifacts(records) => self.forget_artifacts(&records, changes),
            ConsensusCommand::OpenSession { node, incarnation, http, key, log_id } => {
                if node != id.node || incarnation != id.incarnation {
                    return CommandResponse::Rejected(
                        "a node can only open its own session".into(),
                    );
                }
                let session =
                    LiveSession { id: SessionId { node, incarnation, opened: index }, http };
                self.open_session(session, key, log_id, changes)
            }
            ConsensusCommand::ExpireSession { session } => self.expire_session(session, changes),
            ConsensusCommand::Protocol(command) => self.apply_protocol(id, *command, changes),
            ConsensusCommand::Placement(command) => {
                self.apply_placement(id.node, *command, changes)
            }
            ConsensusCommand::Cut(command) => self.apply_cut(index, id.node, *command, changes),
            ConsensusCommand::Member(command) => {
                self.apply_member_command(id.node, command, changes)
            }
            ConsensusCommand::User(command) => self.apply_user_command(command, changes),
            ConsensusCommand::Secrets(json) => self.apply_secret_command(&json, changes),
            ConsensusCommand::Audit(json) => {
                let response = Arc::make_mut(&mut self.audit).apply(id, &json);
                changes.push(MachineChange::Audit(self.audit.clone()));
                response
            }
            ConsensusCommand::Shards(command) => self
                .update_shards(id.node, changes, |shards, context| shards.apply(&command, context))
                .map_or_else(rejected, |()| CommandResponse::Done),
            ConsensusCommand::Lock(command) => {
                let session = self.session(id.node).map(|session| session.id);
                let proposer = LockProposer { node: id.node, session };
                let mut lock_changes = Vec::new();
                let response = self.locks.apply(index, proposer, *command, &mut lock_changes);
                changes.extend(lock_changes.into_iter().map(MachineChange::Lock));
                response
            }
        }
    }

    fn apply_member_command(
        &mut self,
        proposer: NodeId,
        command: MemberCommand,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let live = |node| self.session(node).is_some();
        let leaving = match &command {
            MemberCommand::Remove { node } => Some(*node),
            MemberCommand::Join { replaces, .. } => *replaces,
            MemberCommand::ExpireWorker { node } if live(*node) => {
                return CommandResponse::Rejected(format!("node {node} has a session again"));
            }
            _ => None,
        };
        let context = self.shard_context(proposer, &live);
        if let Some(node) = leaving.filter(|node| self.members.get(*node).is_some())
            && let Err(reason) =
                voters::check_removable(node, &self.conf, &self.node_health(), context.replicas)
                    .and_then(|()| self.shards.check_removable(node, context))
        {
            return rejected(reason);
        }
        if let MemberCommand::Bootstrap { admin, now_ms, .. } = &command
            && !self.members.is_bootstrapped()
        {
            Arc::make_mut(&mut self.users).bootstrap(*admin, *now_ms);
            changes.push(MachineChange::Users(self.users.clone()));
        }
        let response = Arc::make_mut(&mut self.members).apply(command);
        if matches!(response, CommandResponse::Done | CommandResponse::Joined(_)) {
            self.purge_removed_nodes(proposer, changes);
            changes.push(MachineChange::Members(self.members.clone()));
        }
        response
    }

    /// Closes the sessions of removed nodes and deletes their records. The proposer's record is
    /// kept, because the response to this proposal has yet to be added to it.
    fn purge_removed_nodes(&mut self, proposer: NodeId, changes: &mut Vec<MachineChange>) {
        let members = self.members.clone();
        for (node, record) in &mut self.nodes {
            if members.was_removed(*node)
                && let Some(session) = record.session.take()
            {
                changes.push(MachineChange::SessionEnded(session.id));
            }
        }
        self.nodes.retain(|node, _| *node == proposer || !members.was_removed(*node));
        self.update_shards(proposer, changes, ShardTable::retain_members);
        self.purge_placement(changes);
    }

    /// Releases the locks of the sessions that ended in `changes`.
    fn release_session_locks(&mut self, index: u64, changes: &mut Vec<MachineChange>) {
        let mut lock_changes = Vec::new();
        for change in changes.iter() {
            if let MachineChange::SessionEnded(session) = change {
                self.locks.end_session(index, *session, &mut lock_changes);
            }
        }
        changes.extend(lock_changes.into_iter().map(MachineChange::Lock));
    }

    fn apply_user_command(
        &mut self,
        command: UserCommand,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let removed = match &command {
            UserCommand::Remove { name } => Some(name.clone()),
            _ => None,
        };
        let response = Arc::make_mut(&mut self.users).apply(command);
        if response == CommandResponse::Done {
            changes.push(MachineChange::Users(self.users.clone()));
            removed.iter().for_each(|user| self.remove_secrets_of(user, changes));
            let is_owned = |key: &&FunctionKey| Some(key.user.as_str()) == removed.as_deref();
            let keys: Vec<FunctionKey> = self.functions.keys().filter(is_owned).cloned().collect();
            for key in keys {
                self.delete_function(key.user.as_str(), key.name.as_str(), changes);
            }
        }
        response
    }

    fn put_function(
        &mut self,
        index: u64,
        user: &str,
        name: &str,
        mut entry: FunctionEntry,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let key = match FunctionKey::new(user, name) {
            Ok(key) => key,
            Err(error) => return CommandResponse::Rejected(error.to_string()),
        };
        if let Err(response) = self.check_function(&key, &entry) {
            return response;
        }
        entry.meta.number = self.functions.get(&key).map_or(1, |current| current.meta.number);
        self.register_function(index, key, entry, changes)
    }

    pub(super) fn check_function(
        &self,
        key: &FunctionKey,
        entry: &FunctionEntry,
    ) -> Result<(), CommandResponse> {
        if entry.options.pin.len() > MAX_PINNED_NODES {
            let reason = format!("a function can be pinned to at most {MAX_PINNED_NODES} nodes");
            return Err(CommandResponse::Rejected(reason));
        }
        let registered = self.functions.iter().map(|(key, entry)| (key, &**entry));
        if let Err(reason) = check_function_quota(&self.users, registered, key, entry) {
            return Err(CommandResponse::OverQuota(reason.to_string()));
        }
        if !entry.settings.domains.is_empty() {
            let domains = DomainTable::new(&self.functions, &self.users);
            if let Err(conflict) = domains.check_free(key, &entry.settings.domains) {
                return Err(CommandResponse::Rejected(conflict.to_string()));
            }
        }
        Ok(())
    }

    pub(super) fn register_function(
        &mut self,
        index: u64,
        key: FunctionKey,
        mut entry: FunctionEntry,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let old = self.functions.get(&key).map_or(0, |old| registry_bytes(&key, old));
        let after = self.registry_bytes - old + registry_bytes(&key, &entry);
        if after > MAX_REGISTRY_BYTES {
            let mib = MAX_REGISTRY_BYTES >> 20;
            let reason =
                format!("the function registry is full ({mib} MiB); delete unused functions");
            return CommandResponse::Rejected(reason);
        }
        self.registry_bytes = after;
        entry.version = index;
        let entry = Arc::new(entry);
        self.functions.insert(key.clone(), entry.clone());
        changes.push(MachineChange::Function(key, Some(entry)));
        CommandResponse::Done
    }

    fn delete_function(
        &mut self,
        user: &str,
        name: &str,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let Ok(key) = FunctionKey::new(user, name) else { return CommandResponse::NotFound };
        let Some(old) = self.functions.remove(&key) else { return CommandResponse::NotFound };
        self.registry_bytes -= registry_bytes(&key, &old);
        self.history.remove_function(&key);
        changes.push(MachineChange::Function(key, None));
        CommandResponse::Done
    }

    fn evict_artifact(&mut self, changes: &mut Vec<MachineChange>) {
        if self.artifacts.len() <= MAX_ARTIFACTS {
            return;
        }
        let oldest = self.artifacts.iter().min_by_key(|(_, (index, _))| *index);
        if let Some(key) = oldest.map(|(key, _)| *key) {
            self.artifacts.remove(&key);
            changes.push(MachineChange::ArtifactEvicted(key.0, key.1));
        }
    }

    fn open_session(
        &mut self,
        session: LiveSession,
        key: Option<KeyHash>,
        log_id: u64,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        if session.http.len() > MAX_HTTP_ADDRESS_BYTES {
            let reason = format!("the HTTP address is longer than {MAX_HTTP_ADDRESS_BYTES} bytes");
            return CommandResponse::Rejected(reason);
        }
        let id = session.id;
        if self.log_id(id.node).is_some_and(|known| known != log_id) {
            return CommandResponse::Rejected(format!(
                "node {} previously had a different Raft log: its data directory was lost \
                 or replaced",
                id.node
            ));
        }
        match Arc::make_mut(&mut self.members).authorize_session(id.node, key) {
            Err(reason) => return rejected(reason),
            Ok(true) => changes.push(MachineChange::Members(self.members.clone())),
            Ok(false) => {}
        }
        let record = self.nodes.entry(id.node).or_insert_with(|| NodeRecord::new(id.incarnation));
        record.log_id = Some(log_id);
        // A node that missed the response to its first attempt proposes again. The retry must not
        // close the session that the first attempt opened.
        let same_incarnation = |old: &LiveSession| old.id.incarnation == id.incarnation;
        if record.session.as_ref().is_some_and(same_incarnation) {
            return CommandResponse::Done;
        }
        if let Some(old) = record.session.replace(session.clone()) {
            changes.push(MachineChange::SessionEnded(old.id));
        }
        changes.push(MachineChange::SessionOpened(session));
        CommandResponse::Done
    }

    fn expire_session(
        &mut self,
        id: SessionId,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let Some(record) = self.nodes.get_mut(&id.node) else { return CommandResponse::NotFound };
        if record.session.take_if(|session| session.id == id).is_none() {
            return CommandResponse::NotFound;
        }
        changes.push(MachineChange::SessionEnded(id));
        CommandResponse::Done
    }
}

/// Checks that registering a function in addition to `registered` stays within its user's quotas.
pub fn check_function_quota<'a>(
    users: &UserTable,
    registered: impl Iterator<Item = (&'a FunctionKey, &'a FunctionEntry)>,
    key: &FunctionKey,
    entry: &'a FunctionEntry,
) -> Result<(), FunctionQuotaError> {
    let Some(quotas) = users.get(key.user.as_str()).map(|user| user.quotas) else { return Ok(()) };
    let others = registered.filter(|(other, _)| other.user == key.user && *other != key);
    let entries: Vec<_> = others.map(|(_, other)| other).chain([entry]).collect();
    if quotas.functions > 0 && entries.len() > quotas.functions as usize {
        return Err(FunctionQuotaError::Count { user: key.user.clone(), max: quotas.functions });
    }
    let (bytes, max) = (quota_bytes(entries), quotas.bytes);
    if max > 0 && bytes > max {
        return Err(FunctionQuotaError::Bytes { user: key.user.clone(), bytes, max });
    }
    Ok(())
}

/// The number of bytes that a function counts towards the registry's size limit.
pub(super) fn registry_bytes(key: &FunctionKey, entry: &FunctionEntry) -> usize {
    let names = key.user.as_str().len() + key.name.as_str().len();
    let is_default = *entry.settings == FunctionSettings::default();
    let settings = if is_default { 0 } else { entry.settings.to_json().len() };
    let declared: usize = entry.meta.declared.iter().map(String::len).sum();
    ENTRY_OVERHEAD_BYTES + names + 8 * entry.options.pin.len() + settings + declared
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
