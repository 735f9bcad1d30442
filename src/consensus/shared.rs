//! The published view of the replicated state. The driver writes it, and handles read it without
//! involving the driver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use dashmap::DashMap;
use faasm_types::id::{BlobHash, FunctionKey, NodeId};
use faasm_util::zones::Topology;
use faasm_wire::consensus::members::KeyHash;
use faasm_wire::function::FunctionEntry;
use faasm_wire::protocol::ClusterVersion;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::RaftStatus;
use super::audit::local::LocalAudit;
use super::cut::table::CutTable;
use super::domains::DomainTable;
use super::locks::shared::LocalLockTable;
use super::machine::{LiveSession, MachineChange, StateMachine};
use super::membership::members::MemberTable;
use super::membership::users::UserTable;
use super::placement::table::PlacementTable;
use super::protocol::table::ProtocolTable;
use super::published::PublishedVersions;
use super::secrets::local::LocalSecrets;
use super::shards::table::ShardTable;

pub struct LocalReplica {
    functions: DashMap<FunctionKey, Arc<FunctionEntry>>,
    /// The retained versions of each function, oldest first, including the current one.
    pub versions: Mutex<BTreeMap<FunctionKey, Vec<Arc<FunctionEntry>>>>,
    pub functions_changed: watch::Sender<()>,
    /// Derived from the functions and the users.
    pub domains: ArcSwap<DomainTable>,
    pub artifacts: DashMap<(BlobHash, u64), BlobHash>,
    sessions: ArcSwap<BTreeMap<NodeId, LiveSession>>,
    pub members: watch::Sender<Arc<MemberTable>>,
    pub users: watch::Sender<Arc<UserTable>>,
    pub shards: watch::Sender<Arc<ShardTable>>,
    pub placement: ArcSwap<PlacementTable>,
    /// Derived from the placement table.
    pub topology: ArcSwap<Topology>,
    pub cut: watch::Sender<CutTable>,
    pub status: ArcSwap<RaftStatus>,
    pub protocol: watch::Sender<Arc<ProtocolTable>>,
    pub cluster_version: ClusterVersion,
    pub applied: watch::Sender<u64>,
    created: Instant,
    /// The lease expiry in nanoseconds after `created`, or 0 if there is no lease.
    live_until: AtomicU64,
    is_stopping: AtomicBool,
    failure: Mutex<Option<String>>,
    pub key: Mutex<Option<KeyHash>>,
    pub locks: LocalLockTable,
    pub secrets: LocalSecrets,
    pub published: PublishedVersions,
    pub audit: LocalAudit,
}

impl LocalReplica {
    pub fn new() -> Self {
        Self {
            functions: DashMap::new(),
            versions: Mutex::default(),
            functions_changed: watch::Sender::new(()),
            domains: ArcSwap::default(),
            artifacts: DashMap::new(),
            sessions: ArcSwap::default(),
            members: watch::Sender::new(Arc::default()),
            users: watch::Sender::new(Arc::default()),
            shards: watch::Sender::new(Arc::default()),
            placement: ArcSwap::default(),
            topology: ArcSwap::default(),
            cut: watch::Sender::default(),
            status: ArcSwap::default(),
            protocol: watch::Sender::default(),
            cluster_version: ClusterVersion::default(),
            applied: watch::Sender::new(0),
            created: Instant::now(),
            live_until: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
            failure: Mutex::new(None),
            key: Mutex::new(None),
            locks: LocalLockTable::default(),
            secrets: LocalSecrets::default(),
            published: PublishedVersions::default(),
            audit: LocalAudit::default(),
        }
    }

    /// The public key that this node presents, if it has changed since startup.
    pub fn key(&self) -> Option<KeyHash> {
        *self.key.lock()
    }

    pub fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>> {
        self.functions.get(key).map(|entry| entry.value().clone())
    }

    pub fn functions(&self, user: Option<&str>) -> Vec<(FunctionKey, Arc<FunctionEntry>)> {
        let is_selected = |key: &FunctionKey| user.is_none_or(|user| key.user.as_str() == user);
        let all = self.functions.iter().filter(|entry| is_selected(entry.key()));
        let mut list: Vec<_> = all.map(|e| (e.key().clone(), e.value().clone())).collect();
        list.sort_by(|a, b| a.0.cmp(&b.0));
        list
    }

    /// Replaces or removes the version of `key` that has `number`.
    fn set_version(&self, key: &FunctionKey, number: u64, new: Option<Arc<FunctionEntry>>) {
        new.iter().for_each(|entry| self.published.track(entry));
        let mut versions = self.versions.lock();
        let list = versions.entry(key.clone()).or_default();
        list.retain(|entry| entry.meta.number != number);
        list.extend(new);
        list.sort_by_key(|entry| entry.meta.number);
    }

    pub fn sessions(&self) -> Arc<BTreeMap<NodeId, LiveSession>> {
        self.sessions.load_full()
    }

    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub fn session_is_live(&self) -> bool {
        let until = self.live_until.load(Ordering::Acquire);
        until > 0 && self.created.elapsed() < Duration::from_nanos(until)
    }

    /// Publishes the expiry time of the session lease.
    pub fn set_live_until(&self, until: Option<Instant>) {
        let nanos = until.map_or(0, |until| {
            let after = until.saturating_duration_since(self.created).as_nanos();
            u64::try_from(after).unwrap_or(u64::MAX)
        });
        self.live_until.store(nanos, Ordering::Release);
    }

    /// Publishes the Raft status and the applied index. Call it after publishing the changes up to
    /// that index.
    pub fn set_status(&self, status: RaftStatus) {
        let applied = status.applied;
        if **self.status.load() != status {
            self.status.store(Arc::new(status));
        }
        self.applied.send_if_modified(|old| std::mem::replace(old, applied) != applied);
    }

    pub fn apply_changes(&self, changes: Vec<MachineChange>) {
        let affects_domains = changes.iter().any(|change| self.affects_domains(change));
        for change in changes {
            if let MachineChange::Function(key, None) = &change {
                self.secrets.forget(key);
            }
            match change {
                MachineChange::Function(key, Some(new)) => {
                    self.set_version(&key, new.meta.number, Some(new.clone()));
                    self.functions.insert(key, new);
                    self.functions_changed.send_replace(());
                }
                MachineChange::Function(key, None) => {
                    self.functions.remove(&key);
                    self.versions.lock().remove(&key);
                    self.functions_changed.send_replace(());
                }
                MachineChange::VersionDropped(key, number) => {
                    self.set_version(&key, number, None);
                    self.functions_changed.send_replace(());
                }
                MachineChange::EarlierVersionReplaced(key, new) => {
                    self.set_version(&key, new.meta.number, Some(new));
                }
                MachineChange::Artifact(wasm, engine, artifact) => {
                    self.artifacts.insert((wasm, engine), artifact);
                }
                MachineChange::ArtifactEvicted(wasm, engine) => {
                    self.artifacts.remove(&(wasm, engine));
                }
                MachineChange::SessionOpened(session) => self.update_sessions(|all| {
                    all.insert(session.id.node, session);
                }),
                MachineChange::SessionEnded(id) => self.update_sessions(|all| {
                    if all.get(&id.node).is_some_and(|session| session.id == id) {
                        all.remove(&id.node);
                    }
                }),
                MachineChange::Members(members) => drop(self.members.send_replace(members)),
                MachineChange::Protocol(table) => drop(self.protocol.send_replace(table)),
                MachineChange::Placement(table) => self.set_placement(table),
                MachineChange::Cut(table) => _ = self.cut.send_replace(table),
                MachineChange::Users(users) => drop(self.users.send_replace(users)),
                MachineChange::Secrets(secrets) => self.secrets.set_table(secrets),
                MachineChange::Audit(table) => self.audit.table.store(table),
                MachineChange::Shards(shards) => drop(self.shards.send_replace(shards)),
                MachineChange::Lock(change) => self.locks.apply_change(change),
            }
        }
        if affects_domains {
            self.rebuild_domains();
        }
    }

    /// Whether a change that has yet to be applied can alter the domain table.
    fn affects_domains(&self, change: &MachineChange) -> bool {
        match change {
            MachineChange::Function(key, new) => {
                self.function(key).iter().chain(new).any(|entry| !entry.settings.domains.is_empty())
            }
            MachineChange::Users(_) => true,
            _ => false,
        }
    }

    fn set_placement(&self, table: Arc<PlacementTable>) {
        self.topology.store(Arc::new(table.topology()));
        self.placement.store(table);
    }

    fn rebuild_domains(&self) {
        let (functions, users) = (self.functions(None), self.users.borrow().clone());
        let table = DomainTable::new(functions.iter().map(|(key, entry)| (key, entry)), &users);
        self.domains.store(Arc::new(table));
    }

    fn update_sessions(&self, change: impl FnOnce(&mut BTreeMap<NodeId, LiveSession>)) {
        // Only the driver writes, so nothing is lost between the load and the store.
        let mut all = BTreeMap::clone(&self.sessions.load());
        change(&mut all);
        self.sessions.store(Arc::new(all));
    }

    /// Replaces the entire state. An entry that is in both the old and the new state stays visible
    /// throughout.
    pub fn replace(&self, machine: &StateMachine) {
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for (key, entry) in machine.retained_versions() {
            self.published.track(entry);
            versions.entry(key.clone()).or_default().push(entry.clone());
        }
        *self.versions.lock() = versions;
        for (key, entry) in machine.functions() {
            self.functions.insert(key.clone(), entry.clone());
        }
        self.functions.retain(|key, _| machine.functions().contains_key(key));
        let artifacts: BTreeMap<_, _> =
            machine.artifacts().map(|(wasm, engine, hash)| ((wasm, engine), hash)).collect();
        for (key, hash) in &artifacts {
            self.artifacts.insert(*key, *hash);
        }
        self.artifacts.retain(|key, _| artifacts.contains_key(key));
        let sessions = machine.sessions().map(|session| (session.id.node, session.clone()));
        self.sessions.store(Arc::new(sessions.collect()));
        self.members.send_replace(machine.members().clone());
        self.protocol.send_replace(machine.protocol.clone());
        self.set_placement(machine.placement.clone());
        self.cut.send_replace(machine.cut);
        self.users.send_replace(machine.users().clone());
        self.secrets.set_table(machine.secrets.clone());
        self.audit.table.store(machine.audit.clone());
        self.shards.send_replace(machine.shards().clone());
        self.locks.replace(machine.locks());
        self.rebuild_domains();
        self.functions_changed.send_replace(());
    }

    /// Marks the node as stopping and gives up the session lease.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.set_live_until(None);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Records a fatal error and gives up the session lease. Only the first error is kept.
    pub fn fail(&self, reason: String) {
        self.set_live_until(None);
        self.failure.lock().get_or_insert(reason);
    }

    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_ends_by_itself_when_its_time_is_over() {
        let shared = LocalReplica::new();
        assert!(!shared.session_is_live());
        shared.set_live_until(Some(Instant::now() + Duration::from_secs(60)));
        assert!(shared.session_is_live());
        shared.set_live_until(Some(Instant::now()));
        assert!(!shared.session_is_live());
        shared.set_live_until(Some(Instant::now() + Duration::from_secs(60)));
        shared.stop();
        assert!(!shared.session_is_live());
    }

    #[test]
    fn watchers_are_notified_only_when_the_index_changes() {
        let shared = LocalReplica::new();
        let mut applied = shared.applied();
        applied.mark_unchanged();
        shared.set_status(RaftStatus { term: 3, ..RaftStatus::default() });
        assert!(!applied.has_changed().unwrap());
        shared.set_status(RaftStatus { applied: 1, ..RaftStatus::default() });
        assert!(applied.has_changed().unwrap());
    }
}
