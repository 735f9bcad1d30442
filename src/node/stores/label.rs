//! The file in each store that names the node that last started with it.
//!
//! Every start writes the labels in the order of [`LABELED`]. A label that is older than a later one
//! therefore shows that its store was replaced, and never that a start was interrupted. Releases up
//! to 0.4 neither write nor read labels.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use faasm_consensus::membership::identity::replace_atomically;
use faasm_types::id::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::contents::{STATE_LOG, STATE_VALUES};
use super::error::{StoreCheckError, io_error};
use crate::{BLOBS_DIR, RAFT_DIR, STATE_DIR};

const LABEL_FILE: &str = "store.json";
const FORMAT: u32 = 1;
/// The keys have no label, because all nodes have the same ones.
const LABELED: [&str; 3] = [RAFT_DIR, STATE_DIR, BLOBS_DIR];

#[derive(Debug, Serialize, Deserialize)]
struct StoreLabel {
    format: u32,
    cluster: String,
    node: u64,
    incarnation: u64,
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
        let [raft, state, blobs] = LABELED.map(|store| match read_label(dir, store)? {
            Some(label) if label.node != me.0 || label.cluster != cluster.to_string() => {
                Err(StoreCheckError::Foreign {
                    path: dir.join(store),
                    found: format!("{} of cluster {}", NodeId(label.node), label.cluster),
                    expected: format!("{me} of cluster {cluster}"),
                })
            }
            label => Ok(label.map(|label| label.incarnation)),
        });
        Ok(Self { raft: raft?, state: state?, blobs: blobs? })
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

/// A damaged label says nothing about its store, and counts as missing.
fn read_label(dir: &Path, store: &str) -> Result<Option<StoreLabel>, StoreCheckError> {
    let path = label_path(dir, store);
    match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => Ok(serde_json::from_slice(&bytes.map_err(io_error(&path))?).ok()),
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
