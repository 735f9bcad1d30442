//! The JSON types that report damaged state, and the verification of shards.

use faasm_types::id::NodeId;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::{ACTOR_KEY_PREFIX, FILE_KEY_PREFIX, JOB_HEADER_PREFIX, StateKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a damaged item is, or is a part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DamagedKind {
    /// A value, named `USER/KEY`.
    Value,
    /// The data of some files, named by their user.
    FileData,
    /// The directory tree of a user, which also holds recently written data.
    FileTree,
    /// An actor, named `USER/FUNCTION/KEY`.
    Actor,
    /// The files or checkpoints of a job, named by its call.
    Job,
    /// A durable call or a schedule, named by its id.
    Call,
    /// Data that the cluster keeps for itself, such as cached input files of jobs.
    Internal,
}

/// An item that is damaged, and could not be repaired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DamagedItemView {
    /// What it is.
    pub kind: DamagedKind,
    /// Its name, whose form depends on the kind.
    pub name: String,
    /// The nodes on which it is damaged. None is listed for file data that they no longer store.
    pub nodes: Vec<String>,
}

impl DamagedItemView {
    pub fn new(item: &StoredItem, nodes: &[NodeId]) -> Self {
        let (kind, name) = match item {
            StoredItem::Value(key) => classify(key),
            StoredItem::Call(call) => (DamagedKind::Call, call.to_string()),
        };
        let mut nodes = nodes.to_vec();
        nodes.sort_unstable();
        nodes.dedup();
        Self { kind, name, nodes: nodes.iter().map(ToString::to_string).collect() }
    }
}

/// One line, in which control characters are escaped.
impl std::fmt::Display for DamagedItemView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = match self.kind {
            DamagedKind::Value => "value",
            DamagedKind::FileData => "data in the files of",
            DamagedKind::FileTree => "the file tree of",
            DamagedKind::Actor => "actor",
            DamagedKind::Job => "the files or checkpoints of job",
            DamagedKind::Call => "durable call",
            DamagedKind::Internal => "internal value",
        };
        let nodes =
            if self.nodes.is_empty() { "all nodes".to_owned() } else { self.nodes.join(", ") };
        write!(f, "{kind} {} is damaged on {}", self.name.escape_debug(), nodes.escape_debug())
    }
}

fn classify(StateKey { user, key }: &StateKey) -> (DamagedKind, String) {
    let Some(hidden) = key.strip_prefix(FILE_KEY_PREFIX) else {
        return (DamagedKind::Value, format!("{user}/{key}"));
    };
    if let Some(actor) = key.strip_prefix(ACTOR_KEY_PREFIX) {
        return (DamagedKind::Actor, format!("{user}/{actor}"));
    }
    if let Some(job) = key.strip_prefix(JOB_HEADER_PREFIX).or(hidden.strip_prefix("job-")) {
        let call = job.split_once('-').map_or(job, |(call, _)| call);
        return (DamagedKind::Job, call.to_owned());
    }
    match hidden.strip_prefix("home/") {
        Some(name) if name.starts_with("piece-") => (DamagedKind::FileData, user.clone()),
        Some(_) => (DamagedKind::FileTree, user.clone()),
        None => (DamagedKind::Internal, format!("{user}/{hidden}")),
    }
}

/// The damage that running nodes have found, and have failed to repair.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DamageView {
    /// The damaged items. Each node reports a limited number.
    pub damaged: Vec<DamagedItemView>,
}

/// A reason why some shards could not be verified completely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerifyProblemView {
    /// The reason, such as a node that is down.
    pub reason: String,
    /// The shards that it affects.
    pub shards: Vec<u16>,
}

/// The progress or the result of a verification of all shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerificationView {
    /// Whether this is the result. Only the result lists damage and problems.
    pub done: bool,
    /// Whether it is done, and every replica is intact or has been repaired.
    pub intact: bool,
    /// The shards that have been processed.
    pub shards: u16,
    /// The replicas that were verified completely.
    pub replicas: u64,
    /// The bytes that were read, on all replicas.
    pub bytes: u64,
    /// The chunks and other parts that were repaired, and the replicas that were rebuilt.
    pub repaired: u64,
    /// The items that remain damaged.
    pub damaged: Vec<DamagedItemView>,
    /// Why some shards could not be verified completely.
    pub problems: Vec<VerifyProblemView>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(key: &str) -> String {
        let item = StoredItem::Value(StateKey { user: "alice".into(), key: key.into() });
        DamagedItemView::new(&item, &[NodeId(2), NodeId(1)]).to_string()
    }

    #[test]
    fn hidden_keys_are_named_by_what_they_store() {
        for (key, name) in [
            ("a/b", "value alice/a/b"),
            ("\0home/piece-1-2-0", "data in the files of alice"),
            ("\0home/log-0", "the file tree of alice"),
            ("\0actors/counter/a", "actor alice/counter/a"),
            ("\0jobs/0f", "the files or checkpoints of job 0f"),
            ("\0job-0f-image/1", "the files or checkpoints of job 0f"),
            ("\0restore", "internal value alice/restore"),
        ] {
            assert_eq!(describe(key), format!("{name} is damaged on n1, n2"));
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(describe("\x1b[2J\n"), r"value alice/\u{1b}[2J\n is damaged on n1, n2");
    }
}
