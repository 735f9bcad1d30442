//! The encoding of state machine snapshots: a format version byte followed by an rkyv archive.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_types::id::{BlobHash, FunctionKey, Incarnation, NodeId};
use faasm_wire::consensus::{CommandResponse, SessionId};
use faasm_wire::function::{FunctionEntry, FunctionSettings};
use faasm_wire::state::shards::{ShardEntry, ShardId};
use faasm_wire::users::UserEntry;
use faasm_wire::{MalformedMessage, decode, encode};
use rkyv::{Archive, Deserialize, Serialize};

use super::audit::table::AuditTable;
use super::cut::table::CutTable;
use super::entry::{prepend_version, strip_version};
use super::locks::table::{LockTable, LockTableSnapshot};
use super::machine::{LiveSession, NodeRecord, StateMachine, registry_bytes};
use super::membership::members::MemberTable;
use super::membership::users::UserTable;
use super::placement::table::PlacementTable;
use super::protocol::table::ProtocolTable;
use super::raft::dedup::RecentResponses;
use super::raft::group_config::GroupConfig;
use super::rejection::InvalidMetadata;
use super::secrets::table::SecretTable;
use super::shards::table::ShardTable;

/// The newest snapshot format.
const SNAPSHOT_VERSION: u8 = 4;
/// The format used while all sections are empty, so that older builds can read it.
const VERSION_WITHOUT_SECTIONS: u8 = 3;
/// The format used while no function or user has settings, so that older builds can read it.
const VERSION_WITHOUT_SETTINGS: u8 = 2;
/// The format of builds without shards and locks. It is read but no longer written.
const VERSION_WITHOUT_SHARDS: u8 = 1;

#[derive(Archive, Serialize, Deserialize)]
struct MachineSnapshotV1 {
    applied: u64,
    functions: Vec<(String, String, FunctionEntry)>,
    artifacts: Vec<(BlobHash, u64, u64, BlobHash)>,
    nodes: Vec<NodeRecordSnapshot>,
    members: MemberTable,
    users: Vec<(String, UserEntry)>,
    conf: GroupConfig,
}

#[derive(Archive, Serialize, Deserialize)]
struct MachineSnapshotV2 {
    base: MachineSnapshotV1,
    shards: Vec<(ShardId, ShardEntry)>,
    locks: LockTableSnapshot,
}

/// Adds `(user, function name, JSON)` settings. A user's own settings have an empty function name.
#[derive(Archive, Serialize, Deserialize)]
struct MachineSnapshotV3 {
    base: MachineSnapshotV2,
    settings: Vec<(String, String, String)>,
}

/// Adds tables by name, each in an encoding of its own, so that a new table needs no new format.
#[derive(Archive, Serialize, Deserialize)]
struct MachineSnapshotV4 {
    base: MachineSnapshotV3,
    sections: Vec<(String, Vec<u8>)>,
}

#[derive(Archive, Serialize, Deserialize)]
struct NodeRecordSnapshot {
    node: NodeId,
    incarnation: Incarnation,
    highest_number: u64,
    responses: Vec<(u64, u64, CommandResponse)>,
    session: Option<(SessionId, String)>,
    log_id: Option<u64>,
}

/// Whether a newer build wrote this snapshot.
pub fn is_newer_format(snapshot: &[u8]) -> bool {
    snapshot.first().is_some_and(|version| *version > SNAPSHOT_VERSION)
}

impl StateMachine {
    /// Serializes the entire state.
    pub fn snapshot(&self) -> Vec<u8> {
        let (shards, locks) = (self.shards.snapshot(), self.locks.snapshot());
        let base = MachineSnapshotV2 { base: self.snapshot_v1(), shards, locks };
        let defaults = FunctionSettings::default();
        let customized = self.functions.iter().filter(|(_, entry)| *entry.settings != defaults);
        let mut settings: Vec<_> = customized
            .map(|(key, entry)| {
                (key.user.to_string(), key.name.to_string(), entry.settings.to_json())
            })
            .collect();
        let of_users = self.users.settings();
        settings.extend(of_users.map(|(user, text)| (user, String::new(), text)));
        let sections = self.sections();
        if settings.is_empty() && sections.is_empty() {
            return prepend_version(VERSION_WITHOUT_SETTINGS, &encode(&base));
        }
        let base = MachineSnapshotV3 { base, settings };
        if sections.is_empty() {
            return prepend_version(VERSION_WITHOUT_SECTIONS, &encode(&base));
        }
        prepend_version(SNAPSHOT_VERSION, &encode(&MachineSnapshotV4 { base, sections }))
    }

    /// The sections that are not empty.
    fn sections(&self) -> Vec<(String, Vec<u8>)> {
        let sections: Vec<(&str, Option<Vec<u8>>)> = vec![
            // One `(name, bytes)` for each table. `None` omits a table that is empty.
            ("versions", self.versions_section()),
            ("token-scopes", self.users.scopes_section()),
            ("protocol", self.protocol.to_section()),
            ("secrets", self.secrets.section()),
            ("audit", self.audit.section()),
            ("placement", self.placement.to_section()),
            ("cut", self.cut.to_section()),
            ("workers", self.members.workers_section()),
        ];
        sections.into_iter().filter_map(|(name, bytes)| Some((name.to_owned(), bytes?))).collect()
    }

    /// Restores one section, after all tables outside the sections.
    fn restore_section(&mut self, name: &str, bytes: &[u8]) -> Result<(), InvalidMetadata> {
        match name {
            "versions" => self.restore_versions(bytes),
            "protocol" => ProtocolTable::from_section(bytes).map(|it| self.protocol = Arc::new(it)),
            "secrets" => SecretTable::from_section(bytes).map(|it| self.secrets = Arc::new(it)),
            "audit" => AuditTable::from_section(bytes).map(|it| self.audit = Arc::new(it)),
            "placement" => {
                PlacementTable::from_section(bytes).map(|it| self.placement = Arc::new(it))
            }
            "cut" => CutTable::from_section(bytes).map(|table| self.cut = table),
            "workers" => Arc::make_mut(&mut self.members).restore_workers(bytes),
            "token-scopes" => Arc::make_mut(&mut self.users).restore_scopes(bytes),
            // Ignoring a section would make this node's state diverge.
            _ => Err(InvalidMetadata::UnknownSection(name.to_owned())),
        }
    }

    fn snapshot_v1(&self) -> MachineSnapshotV1 {
        let functions = self.functions.iter().map(|(key, entry)| {
            (key.user.to_string(), key.name.to_string(), FunctionEntry::clone(entry))
        });
        let artifacts =
            self.artifacts.iter().map(|(key, (index, hash))| (key.0, key.1, *index, *hash));
        let nodes = self.nodes.iter().map(|(node, record)| NodeRecordSnapshot {
            node: *node,
            incarnation: record.responses.incarnation(),
            highest_number: record.responses.highest_number(),
            responses: record.responses.list().collect(),
            session: record.session.as_ref().map(|s| (s.id, s.http.clone())),
            log_id: record.log_id,
        });
        MachineSnapshotV1 {
            applied: self.applied,
            functions: functions.collect(),
            artifacts: artifacts.collect(),
            nodes: nodes.collect(),
            members: MemberTable::clone(&self.members),
            users: self.users.snapshot(),
            conf: self.conf.clone(),
        }
    }

    /// Deserializes the output of [`StateMachine::snapshot`].
    pub fn restore(bytes: &[u8]) -> Result<Self, MalformedMessage> {
        let what = "state machine snapshot";
        let malformed =
            |error: InvalidMetadata| MalformedMessage { what, reason: error.to_string() };
        let mut sections = Vec::new();
        let (snapshot, settings) = match bytes.split_first() {
            Some((&VERSION_WITHOUT_SHARDS, rest)) => {
                let (shards, locks) = (Vec::new(), LockTableSnapshot::default());
                (MachineSnapshotV2 { base: decode(what, rest)?, shards, locks }, Vec::new())
            }
            Some((&VERSION_WITHOUT_SETTINGS, rest)) => (decode(what, rest)?, Vec::new()),
            Some((&VERSION_WITHOUT_SECTIONS, rest)) => {
                let snapshot: MachineSnapshotV3 = decode(what, rest)?;
                (snapshot.base, snapshot.settings)
            }
            _ => {
                let snapshot: MachineSnapshotV4 =
                    decode(what, strip_version(what, SNAPSHOT_VERSION, bytes)?)?;
                sections = snapshot.sections;
                (snapshot.base.base, snapshot.base.settings)
            }
        };
        let MachineSnapshotV2 { base: v1, shards, locks } = snapshot;
        let mut settings: HashMap<(String, String), String> =
            settings.into_iter().map(|(user, name, text)| ((user, name), text)).collect();
        let shards = Arc::new(ShardTable::restore(shards)?);
        let of_user = |user: &str| settings.remove(&(user.to_owned(), String::new()));
        let users = UserTable::restore(v1.users, of_user).map_err(malformed)?;
        let mut machine = StateMachine {
            applied: v1.applied,
            members: Arc::new(v1.members),
            users: Arc::new(users),
            conf: v1.conf,
            shards,
            locks: LockTable::restore(locks),
            ..StateMachine::default()
        };
        for (user, name, mut entry) in v1.functions {
            let key = FunctionKey::new(&user, &name).map_err(|e| malformed(e.into()))?;
            if let Some(text) = settings.remove(&(user, name)) {
                let parsed = FunctionSettings::from_json(&text).map_err(InvalidMetadata::Settings);
                entry.settings = Arc::new(parsed.map_err(malformed)?);
            }
            machine.registry_bytes += registry_bytes(&key, &entry);
            machine.functions.insert(key, Arc::new(entry));
        }
        for (wasm, engine, index, artifact) in v1.artifacts {
            machine.artifacts.insert((wasm, engine), (index, artifact));
        }
        for node in v1.nodes {
            let responses =
                RecentResponses::restore(node.incarnation, node.highest_number, node.responses);
            let session = node.session.map(|(id, http)| LiveSession { id, http });
            machine.nodes.insert(node.node, NodeRecord { responses, session, log_id: node.log_id });
        }
        for (name, bytes) in sections {
            machine.restore_section(&name, &bytes).map_err(malformed)?;
        }
        Ok(machine)
    }
}

#[cfg(test)]
mod tests {
    use faasm_wire::users::{UserCommand, UserSettings, UserSettingsPut};

    use super::*;

    #[test]
    fn an_unknown_version_is_rejected_with_both_numbers() {
        let mut bytes = StateMachine::default().snapshot();
        bytes[0] = 9;
        let error = StateMachine::restore(&bytes).unwrap_err().to_string();
        assert!(error.contains("version 9") && error.contains("reads version 4"), "{error}");
    }

    #[test]
    fn a_snapshot_of_a_build_without_shards_is_read() {
        let machine = StateMachine { applied: 7, ..StateMachine::default() };
        let bytes = prepend_version(VERSION_WITHOUT_SHARDS, &encode(&machine.snapshot_v1()));
        assert_eq!(StateMachine::restore(&bytes).unwrap(), machine);
    }

    #[test]
    fn settings_of_users_are_in_snapshots_that_have_some() {
        let mut machine = StateMachine::default();
        assert_eq!(machine.snapshot()[0], VERSION_WITHOUT_SETTINGS);
        let users = Arc::make_mut(&mut machine.users);
        users.bootstrap(None, 1);
        let network = Some(vec!["*:443".to_owned()]);
        let settings = UserSettings { network, ..UserSettings::default() }.to_json();
        let put = |name: &str| {
            let (name, settings) = (name.to_owned(), settings.clone());
            UserCommand::PutSettings(Box::new(UserSettingsPut { name, settings }))
        };
        assert_eq!(users.apply(put("nobody")), CommandResponse::NotFound);
        assert_eq!(users.apply(put("admin")), CommandResponse::Done);
        let bytes = machine.snapshot();
        assert_eq!(bytes[0], VERSION_WITHOUT_SECTIONS);
        let restored = StateMachine::restore(&bytes).unwrap();
        assert_eq!(restored, machine);
        assert_eq!(restored.users.get("admin").unwrap().settings.to_json(), settings);
    }

    #[test]
    fn truncated_snapshots_are_rejected() {
        let bytes = StateMachine::default().snapshot();
        for len in 0..bytes.len() {
            assert!(StateMachine::restore(&bytes[..len]).is_err(), "{len} bytes were taken");
        }
    }
}
