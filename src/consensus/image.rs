//! The encoding of state machine snapshots: a format version byte followed by an rkyv archive.

use std::collections::HashMap;
use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use super::entry::{body, versioned};
use super::locks::table::{LockTable, LocksImage};
use super::machine::{LiveSession, NodeRecord, StateMachine, weight};
use super::membership::members::MemberTable;
use super::membership::users::UserTable;
use super::raft::dedup::RecentAnswers;
use super::raft::group_config::GroupConfig;
use super::shards::table::ShardTable;
use crate::id::{BlobHash, FunctionKey, Incarnation, NodeId};
use crate::wire::consensus::{CommandResponse, SessionId};
use crate::wire::function::{FunctionEntry, FunctionSettings};
use crate::wire::shards::{ShardEntry, ShardId};
use crate::wire::users::UserEntry;
use crate::wire::{MalformedMessage, decode, encode};

/// The newest snapshot format.
const SNAPSHOT_VERSION: u8 = 3;
/// The format used while no function or user has settings, so that older builds can read it.
const PLAIN_VERSION: u8 = 2;
/// The format of builds without shards and locks. It is read but no longer written.
const BASE_VERSION: u8 = 1;

#[derive(Archive, Serialize, Deserialize)]
struct MachineImageV1 {
    applied: u64,
    functions: Vec<(String, String, FunctionEntry)>,
    artifacts: Vec<(BlobHash, u64, u64, BlobHash)>,
    nodes: Vec<NodeImage>,
    members: MemberTable,
    users: Vec<(String, UserEntry)>,
    conf: GroupConfig,
}

#[derive(Archive, Serialize, Deserialize)]
struct MachineImage {
    base: MachineImageV1,
    shards: Vec<(ShardId, ShardEntry)>,
    locks: LocksImage,
}

/// Adds `(user, function name, JSON)` settings. A user's own settings have an empty function name.
#[derive(Archive, Serialize, Deserialize)]
struct MachineImageWithSettings {
    image: MachineImage,
    settings: Vec<(String, String, String)>,
}

#[derive(Archive, Serialize, Deserialize)]
struct NodeImage {
    node: NodeId,
    incarnation: Incarnation,
    newest: u64,
    answers: Vec<(u64, u64, CommandResponse)>,
    session: Option<(SessionId, String)>,
    birth: Option<u64>,
}

/// Whether a newer build wrote this snapshot.
pub fn is_newer(snapshot: &[u8]) -> bool {
    snapshot.first().is_some_and(|version| *version > SNAPSHOT_VERSION)
}

impl StateMachine {
    /// Serializes the entire state.
    pub fn snapshot(&self) -> Vec<u8> {
        let (shards, locks) = (self.shards.image(), self.locks.image());
        let image = MachineImage { base: self.base(), shards, locks };
        let plain = FunctionSettings::default();
        let with = self.functions.iter().filter(|(_, entry)| *entry.settings != plain);
        let mut settings: Vec<_> = with
            .map(|(key, entry)| {
                (key.user.to_string(), key.name.to_string(), entry.settings.to_json())
            })
            .collect();
        let of_users = self.users.settings();
        settings.extend(of_users.map(|(user, text)| (user, String::new(), text)));
        match settings.is_empty() {
            true => versioned(PLAIN_VERSION, &encode(&image)),
            false => {
                versioned(SNAPSHOT_VERSION, &encode(&MachineImageWithSettings { image, settings }))
            }
        }
    }

    fn base(&self) -> MachineImageV1 {
        let functions = self.functions.iter().map(|(key, entry)| {
            (key.user.to_string(), key.name.to_string(), FunctionEntry::clone(entry))
        });
        let artifacts = self.artifacts.iter();
        let nodes = self.nodes.iter().map(|(node, record)| NodeImage {
            node: *node,
            incarnation: record.answers.incarnation(),
            newest: record.answers.newest(),
            answers: record.answers.list().collect(),
            session: record.session.as_ref().map(|s| (s.id, s.http.clone())),
            birth: record.birth,
        });
        MachineImageV1 {
            applied: self.applied,
            functions: functions.collect(),
            artifacts: artifacts
                .map(|(key, (index, hash))| (key.0, key.1, *index, *hash))
                .collect(),
            nodes: nodes.collect(),
            members: MemberTable::clone(&self.members),
            users: self.users.image(),
            conf: self.conf.clone(),
        }
    }

    /// Deserializes the output of [`StateMachine::snapshot`].
    pub fn restore(bytes: &[u8]) -> Result<Self, MalformedMessage> {
        let what = "state machine snapshot";
        let (whole, settings) = match bytes.split_first() {
            Some((&BASE_VERSION, rest)) => {
                let (shards, locks) = (Vec::new(), LocksImage::default());
                (MachineImage { base: decode(what, rest)?, shards, locks }, Vec::new())
            }
            Some((&PLAIN_VERSION, rest)) => (decode(what, rest)?, Vec::new()),
            _ => {
                let whole: MachineImageWithSettings =
                    decode(what, body(what, SNAPSHOT_VERSION, bytes)?)?;
                (whole.image, whole.settings)
            }
        };
        let MachineImage { base: image, shards, locks } = whole;
        let mut settings: HashMap<(String, String), String> =
            settings.into_iter().map(|(user, name, text)| ((user, name), text)).collect();
        let shards = Arc::new(ShardTable::restore(shards)?);
        let of_user = |user: &str| settings.remove(&(user.to_owned(), String::new()));
        let users = UserTable::restore(image.users, of_user)
            .map_err(|why| MalformedMessage { what, why })?;
        let mut machine = StateMachine {
            applied: image.applied,
            members: Arc::new(image.members),
            users: Arc::new(users),
            conf: image.conf,
            shards,
            locks: LockTable::restore(locks),
            ..StateMachine::default()
        };
        for (user, name, mut entry) in image.functions {
            let key = FunctionKey::new(&user, &name)
                .map_err(|error| MalformedMessage { what, why: error.to_string() })?;
            if let Some(text) = settings.remove(&(user, name)) {
                let read = FunctionSettings::from_json(&text);
                entry.settings = Arc::new(read.map_err(|why| MalformedMessage { what, why })?);
            }
            machine.weight += weight(&key, &entry);
            machine.functions.insert(key, Arc::new(entry));
        }
        for (wasm, engine, index, artifact) in image.artifacts {
            machine.artifacts.insert((wasm, engine), (index, artifact));
        }
        for node in image.nodes {
            let answers = RecentAnswers::restore(node.incarnation, node.newest, node.answers);
            let session = node.session.map(|(id, http)| LiveSession { id, http });
            machine.nodes.insert(node.node, NodeRecord { answers, session, birth: node.birth });
        }
        Ok(machine)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::users::{UserCommand, UserSettings, UserSettingsPut};

    #[test]
    fn another_version_is_refused_with_both_numbers() {
        let mut bytes = StateMachine::default().snapshot();
        bytes[0] = 9;
        let error = StateMachine::restore(&bytes).unwrap_err().to_string();
        assert!(error.contains("version 9") && error.contains("reads version 3"), "{error}");
    }

    #[test]
    fn a_snapshot_of_a_build_without_shards_is_read() {
        let machine = StateMachine { applied: 7, ..StateMachine::default() };
        let bytes = versioned(BASE_VERSION, &encode(&machine.base()));
        assert_eq!(StateMachine::restore(&bytes).unwrap(), machine);
    }

    #[test]
    fn settings_of_users_are_in_snapshots_that_have_some() {
        let mut machine = StateMachine::default();
        assert_eq!(machine.snapshot()[0], PLAIN_VERSION);
        let users = Arc::make_mut(&mut machine.users);
        users.found(None, 1);
        let network = Some(vec!["*:443".to_owned()]);
        let settings = UserSettings { network }.to_json();
        let put = |name: &str| {
            let (name, settings) = (name.to_owned(), settings.clone());
            UserCommand::PutSettings(Box::new(UserSettingsPut { name, settings }))
        };
        assert_eq!(users.change(put("nobody")), CommandResponse::NotFound);
        assert_eq!(users.change(put("admin")), CommandResponse::Done);
        let bytes = machine.snapshot();
        assert_eq!(bytes[0], SNAPSHOT_VERSION);
        let restored = StateMachine::restore(&bytes).unwrap();
        assert_eq!(restored, machine);
        assert_eq!(restored.users.get("admin").unwrap().settings.to_json(), settings);
    }

    #[test]
    fn damaged_bytes_are_an_error_and_no_panic() {
        let bytes = StateMachine::default().snapshot();
        for len in 0..bytes.len() {
            assert!(StateMachine::restore(&bytes[..len]).is_err(), "{len} bytes were taken");
        }
    }
}
