//! The file in each store that says which node last used it, and when.
//!
//! The labels are written in the order of [`LABELED`], at every start and periodically after it. A
//! label that is older than a later one therefore shows that its store was replaced, and never that
//! the writing was interrupted. Releases up to 0.4 neither write nor read labels.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use faasm_consensus::membership::identity::replace_atomically;
use faasm_state::State;
use faasm_state::store::SUMMARY_FILE;
use faasm_types::id::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::contents::{STATE_LOG, STATE_VALUES, exists};
use super::error::{StoreCheckError, io_error};
use crate::{BLOBS_DIR, RAFT_DIR, STATE_DIR};

const LABEL_FILE: &str = "store.json";
/// The operator may keep files of their own beside this one.
const DATA_DIR_LABEL_FILE: &str = "faasm-store.json";
const FORMAT: u32 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A copy of a running node's store passes for the current one for at most this long.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(300);
/// The data directory has a label too, because all the stores after `raft/` may be replaced at once.
const DATA_DIR: &str = "";
/// The keys have no label, because all nodes have the same ones.
const LABELED: [&str; 4] = [RAFT_DIR, STATE_DIR, BLOBS_DIR, DATA_DIR];

#[derive(Debug, Serialize, Deserialize)]
struct StoreLabel {
    format: u32,
    cluster: String,
    node: u64,
    incarnation: u64,
    renewals: u64,
    /// Without it, a flipped bit would make the store look foreign, older or newer.
    checksum: String,
}

impl StoreLabel {
    fn expected_checksum(&self) -> String {
        let Self { format, cluster, node, incarnation, renewals, .. } = self;
        let fields = format!("{format} {cluster} {node} {incarnation} {renewals}");
        blake3::hash(fields.as_bytes()).to_hex()[..16].to_owned()
    }
}

/// When a label was written. A greater one is newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelVersion {
    incarnation: u64,
    renewals: u64,
}

enum FoundLabel {
    Intact(StoreLabel),
    Damaged,
    Missing,
}

/// The version of each label that exists.
#[derive(Debug, Clone, Copy)]
pub struct StoreLabels {
    pub raft: Option<LabelVersion>,
    pub state: Option<LabelVersion>,
    /// The newest of the labels that are written after the state's.
    later: Option<LabelVersion>,
}

impl StoreLabels {
    /// Fails if a label names another node or cluster.
    pub fn read(dir: &Path, me: NodeId, cluster: ClusterId) -> Result<Self, StoreCheckError> {
        let [raft, state, blobs, data_dir] = LABELED.map(|store| read_label(dir, store));
        let found = [raft?, state?, blobs?, data_dir?];
        for (store, found) in LABELED.into_iter().zip(&found) {
            if let FoundLabel::Intact(label) = found
                && (label.node != me.0 || label.cluster != cluster.to_string())
            {
                return Err(StoreCheckError::Foreign {
                    path: if store == DATA_DIR { label_path(dir, store) } else { dir.join(store) },
                    found: format!("{} of cluster {}", NodeId(label.node), label.cluster),
                    expected: format!("{me} of cluster {cluster}"),
                });
            }
        }
        // A damaged label says nothing about its store, so it is as new as the later ones.
        let version = |found: &FoundLabel, later: Option<LabelVersion>| match found {
            FoundLabel::Intact(label) => {
                Some(LabelVersion { incarnation: label.incarnation, renewals: label.renewals })
            }
            FoundLabel::Damaged => later,
            FoundLabel::Missing => None,
        };
        let [raft, state, blobs, data_dir] = &found;
        let later = version(blobs, None).max(version(data_dir, None));
        let state = version(state, later);
        Ok(Self { raft: version(raft, state.max(later)), state, later })
    }

    pub fn any(self) -> bool {
        self.raft.or(self.state).or(self.later).is_some()
    }

    pub fn is_raft_older(self) -> bool {
        self.raft < self.state.max(self.later)
    }

    pub fn is_state_older(self) -> bool {
        self.state < self.later
    }
}

fn label_path(dir: &Path, store: &str) -> PathBuf {
    dir.join(store).join(if store == DATA_DIR { DATA_DIR_LABEL_FILE } else { LABEL_FILE })
}

fn read_label(dir: &Path, store: &str) -> Result<FoundLabel, StoreCheckError> {
    let path = label_path(dir, store);
    let bytes = match fs::read(&path) {
        // No release without labels writes a summary, so such a state has only lost its label.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let was_labeled = store == STATE_DIR && exists(&dir.join(store).join(SUMMARY_FILE))?;
            return Ok(if was_labeled { FoundLabel::Damaged } else { FoundLabel::Missing });
        }
        read => read.map_err(io_error(&path))?,
    };
    let label = serde_json::from_slice::<StoreLabel>(&bytes).ok();
    let label = label.filter(|label| label.checksum == label.expected_checksum());
    Ok(label.map_or(FoundLabel::Damaged, FoundLabel::Intact))
}

/// Writes the labels of a running node. A failure is only logged, because a node with a full disk
/// must still start.
#[derive(Clone)]
pub struct StoreLabeler {
    pub dir: PathBuf,
    pub me: NodeId,
    pub cluster: ClusterId,
    pub incarnation: Incarnation,
}

impl StoreLabeler {
    /// Labels the stores, which must all exist. Blocks on disk I/O.
    pub fn label(&self) {
        if let Err(error) = self.write(0) {
            tracing::warn!(%error, "failed to label the stores; the next start tries again");
        }
    }

    /// Labels the stores once the state has data. Until the replacement of a lost state has any, the
    /// lost one has everything that the node has acknowledged, and must not become suspect.
    pub async fn label_when_used(&self, state: &State) {
        while !state.replica_health().has_data {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.label();
    }

    /// Renews the labels until the future is dropped.
    pub async fn renew_periodically(self, runtime: Handle) {
        for renewals in 1.. {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let labeler = self.clone();
            if let Ok(Err(error)) = runtime.spawn_blocking(move || labeler.renew(renewals)).await {
                tracing::warn!(%error, "failed to renew the labels of the stores");
            }
        }
    }

    /// Does nothing while a store is away, which would otherwise be outdated when it returns.
    fn renew(&self, renewals: u64) -> io::Result<()> {
        let labels =
            StoreLabels::read(&self.dir, self.me, self.cluster).map_err(io::Error::other)?;
        let is_ours = |label: Option<LabelVersion>| {
            label.is_some_and(|label| label.incarnation == self.incarnation.0)
        };
        if is_ours(labels.raft) && is_ours(labels.state) { self.write(renewals) } else { Ok(()) }
    }

    fn write(&self, renewals: u64) -> io::Result<()> {
        // A label means that all stores exist, so it must not be durable before they are.
        let dir = &self.dir;
        let state = dir.join(STATE_DIR);
        let raft = dir.join(RAFT_DIR);
        for created in [state.join(STATE_LOG), state.join(STATE_VALUES), state, raft, dir.clone()] {
            File::open(created)?.sync_all()?;
        }
        let mut label = StoreLabel {
            format: FORMAT,
            cluster: self.cluster.to_string(),
            node: self.me.0,
            incarnation: self.incarnation.0,
            renewals,
            checksum: String::new(),
        };
        label.checksum = label.expected_checksum();
        let text = serde_json::to_vec(&label)?;
        let write = |store| replace_atomically(&dir.join(store), &label_path(dir, store), &text);
        LABELED.into_iter().try_for_each(write)
    }
}

/// Removes the labels that follow the state's, so that it is accepted whatever its age.
pub fn accept_older_state(dir: &Path) -> io::Result<()> {
    [BLOBS_DIR, DATA_DIR].into_iter().try_for_each(|store| {
        match fs::remove_file(label_path(dir, store)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(dir.join(store))?.sync_all()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labeled(dir: &Path) -> StoreLabeler {
        for part in ["raft", "state/log", "state/values", "blobs"] {
            fs::create_dir_all(dir.join(part)).unwrap();
        }
        let labeler = StoreLabeler {
            dir: dir.to_owned(),
            me: NodeId(1),
            cluster: ClusterId(7),
            incarnation: Incarnation(3),
        };
        labeler.label();
        labeler
    }

    fn read(labeler: &StoreLabeler) -> StoreLabels {
        StoreLabels::read(&labeler.dir, labeler.me, labeler.cluster).unwrap()
    }

    #[test]
    fn copies_from_earlier_in_the_same_run_are_older() {
        for copied in [&[RAFT_DIR][..], &[STATE_DIR], &[STATE_DIR, BLOBS_DIR], &[BLOBS_DIR]] {
            let dir = tempfile::tempdir().unwrap();
            let labeler = labeled(dir.path());
            let earlier = fs::read(label_path(dir.path(), RAFT_DIR)).unwrap();
            labeler.renew(1).unwrap();
            for store in copied {
                fs::write(label_path(dir.path(), store), &earlier).unwrap();
            }
            assert_eq!(read(&labeler).is_raft_older(), copied.contains(&RAFT_DIR), "{copied:?}");
            assert_eq!(read(&labeler).is_state_older(), copied.contains(&STATE_DIR), "{copied:?}");
        }
    }

    #[test]
    fn a_damaged_label_makes_no_store_foreign_or_older() {
        let dir = tempfile::tempdir().unwrap();
        let labeler = labeled(dir.path());
        for path in LABELED.map(|store| label_path(dir.path(), store)) {
            let intact = fs::read(&path).unwrap();
            for at in 0..intact.len() {
                let mut damaged = intact.clone();
                damaged[at] ^= 1;
                fs::write(&path, damaged).unwrap();
                let labels = read(&labeler);
                assert!(!labels.is_raft_older() && !labels.is_state_older(), "{path:?} at {at}");
            }
            fs::write(&path, intact).unwrap();
        }
    }

    #[test]
    fn a_state_without_a_label_is_older_only_if_a_release_without_labels_wrote_it() {
        let dir = tempfile::tempdir().unwrap();
        let labeler = labeled(dir.path());
        fs::remove_file(label_path(dir.path(), STATE_DIR)).unwrap();
        assert!(read(&labeler).is_state_older());
        fs::write(dir.path().join(STATE_DIR).join(SUMMARY_FILE), "").unwrap();
        assert!(!read(&labeler).is_state_older());
    }

    #[test]
    fn a_store_that_is_away_during_a_renewal_is_current_when_it_returns() {
        let dir = tempfile::tempdir().unwrap();
        let labeler = labeled(dir.path());
        let raft = dir.path().join(RAFT_DIR);
        let away = dir.path().join("away");
        fs::rename(&raft, &away).unwrap();
        fs::create_dir(&raft).unwrap();
        labeler.renew(1).unwrap();
        fs::rename(&away, &raft).unwrap();
        assert!(!read(&labeler).is_raft_older());
    }
}
