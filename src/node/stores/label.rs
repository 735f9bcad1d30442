//! The file in each store that names the node that last started with it.
//!
//! Every start writes the labels in the order of [`LABELED`]. A label that is older than a later one
//! therefore shows that its store was replaced, and never that a start was interrupted. Releases up
//! to 0.4 neither write nor read labels.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use faasm_consensus::membership::identity::replace_atomically;
use faasm_state::State;
use faasm_types::id::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::contents::{STATE_LOG, STATE_VALUES};
use super::error::{StoreCheckError, io_error};
use crate::{BLOBS_DIR, RAFT_DIR, STATE_DIR};

const LABEL_FILE: &str = "store.json";
const FORMAT: u32 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The keys have no label, because all nodes have the same ones.
const LABELED: [&str; 3] = [RAFT_DIR, STATE_DIR, BLOBS_DIR];

#[derive(Debug, Serialize, Deserialize)]
struct StoreLabel {
    format: u32,
    cluster: String,
    node: u64,
    incarnation: u64,
}

enum FoundLabel {
    Intact(StoreLabel),
    Damaged,
    Missing,
}

/// The incarnation that last started with each store, if the store has a label.
#[derive(Debug, Clone, Copy)]
pub struct StoreLabels {
    pub raft: Option<u64>,
    pub state: Option<u64>,
    pub blobs: Option<u64>,
}

impl StoreLabels {
    /// Fails if a label names another node or cluster.
    pub fn read(dir: &Path, me: NodeId, cluster: ClusterId) -> Result<Self, StoreCheckError> {
        let [raft, state, blobs] = LABELED.map(|store| read_label(dir, store));
        let found = [raft?, state?, blobs?];
        for (store, found) in LABELED.into_iter().zip(&found) {
            if let FoundLabel::Intact(label) = found
                && (label.node != me.0 || label.cluster != cluster.to_string())
            {
                return Err(StoreCheckError::Foreign {
                    path: dir.join(store),
                    found: format!("{} of cluster {}", NodeId(label.node), label.cluster),
                    expected: format!("{me} of cluster {cluster}"),
                });
            }
        }
        // A damaged label says nothing about its store, so it is as new as the later ones.
        let incarnation = |found: &FoundLabel, later: Option<u64>| match found {
            FoundLabel::Intact(label) => Some(label.incarnation),
            FoundLabel::Damaged => later,
            FoundLabel::Missing => None,
        };
        let blobs = incarnation(&found[2], None);
        let state = incarnation(&found[1], blobs);
        Ok(Self { raft: incarnation(&found[0], state.max(blobs)), state, blobs })
    }

    pub fn any(self) -> bool {
        self.raft.or(self.state).or(self.blobs).is_some()
    }

    pub fn is_raft_older(self) -> bool {
        self.raft < self.state.max(self.blobs)
    }

    pub fn is_state_older(self) -> bool {
        self.state < self.blobs
    }
}

fn label_path(dir: &Path, store: &str) -> PathBuf {
    dir.join(store).join(LABEL_FILE)
}

fn read_label(dir: &Path, store: &str) -> Result<FoundLabel, StoreCheckError> {
    let path = label_path(dir, store);
    match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(FoundLabel::Missing),
        bytes => Ok(serde_json::from_slice(&bytes.map_err(io_error(&path))?)
            .map_or(FoundLabel::Damaged, FoundLabel::Intact)),
    }
}

/// Until the replacement of a lost state has data, the lost one has everything that the node has
/// acknowledged. New labels would make it suspect if it is put back.
pub async fn wait_until_state_is_used(state: &State) {
    while !state.replica_health().has_data {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Labels the stores, which must all exist. A failure is only logged, because a node with a full
/// disk must still start.
pub fn label_stores(dir: &Path, me: NodeId, cluster: ClusterId, incarnation: Incarnation) {
    let label = StoreLabel {
        format: FORMAT,
        cluster: cluster.to_string(),
        node: me.0,
        incarnation: incarnation.0,
    };
    if let Err(error) = write_labels(dir, &label) {
        tracing::warn!(%error, "failed to label the stores; the next start tries again");
    }
}

fn write_labels(dir: &Path, label: &StoreLabel) -> io::Result<()> {
    // A label means that all stores exist, so it must not be durable before they are.
    let state = dir.join(STATE_DIR);
    let raft = dir.join(RAFT_DIR);
    for created in [state.join(STATE_LOG), state.join(STATE_VALUES), state, raft, dir.to_owned()] {
        File::open(created)?.sync_all()?;
    }
    let text = serde_json::to_vec(label)?;
    LABELED
        .into_iter()
        .try_for_each(|store| replace_atomically(&dir.join(store), &label_path(dir, store), &text))
}

/// Removes the last label, so that the state is accepted whatever its age.
pub fn accept_older_state(dir: &Path) -> io::Result<()> {
    match fs::remove_file(label_path(dir, BLOBS_DIR)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(dir.join(BLOBS_DIR))?.sync_all()),
    }
}
