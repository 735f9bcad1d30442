//! Keeps a node from starting with stores that do not belong together.
//!
//! Each store creates itself if it is missing, and the garbage collectors delete whatever the other
//! stores no longer refer to. A start without one store would therefore destroy the others.
//!
//! | File | Responsibility |
//! |---|---|
//! | `contents` | Which stores exist, and which are lost |
//! | `label` | Which node last used each store, and when |
//! | `loss` | Accepting the loss of a store |

mod contents;
mod error;
mod label;
mod loss;

use std::path::Path;

use faasm_consensus::membership::identity::{IDENTITY_FILE, check_identity};
use faasm_consensus::recovery::LoggedCluster;
use faasm_state::StateHistory;
use faasm_types::id::{ClusterId, NodeId};

use self::contents::{DirectoryContents, exists, has_content};
pub use self::error::{LossRemedy, StoreCheckError};
pub(crate) use self::label::StoreLabeler;
use self::label::StoreLabels;
pub use self::loss::{LostStores, accept_loss, has_earlier_state, lost_stores};
use crate::{BLOBS_DIR, RAFT_DIR, SPILL_DIR, STATE_DIR, TLS_DIR};

/// What the check of a data directory has found.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StoreFindings {
    pub has_raft_log: bool,
    pub state: StateHistory,
    /// Whether the state may not be the one with which the node last ran.
    pub is_state_in_doubt: bool,
}

/// Checks that the node may start with `dir`. Changes nothing. Blocks on disk I/O.
pub(crate) fn check(
    dir: &Path,
    me: NodeId,
    cluster: ClusterId,
) -> Result<StoreFindings, StoreCheckError> {
    let has_identity = check_identity(dir, me, cluster)?;
    let labels = StoreLabels::read(dir, me, cluster)?;
    let contents = DirectoryContents::read(dir, labels.any())?;
    if contents.is_unused() {
        if !has_identity {
            check_spill_is_empty(dir)?;
        }
        return Ok(StoreFindings::default());
    }
    let essential = [
        (RAFT_DIR, !contents.lost().raft),
        (IDENTITY_FILE, has_identity),
        (TLS_DIR, has_content(&dir.join(TLS_DIR))?),
    ];
    if let Some((name, _)) = essential.into_iter().find(|(_, is_present)| !is_present) {
        let remedy = LossRemedy::Replace(me);
        return Err(StoreCheckError::Missing { path: dir.join(name), remedy });
    }
    if labels.is_raft_older() {
        let remedy = LossRemedy::RemoveLabels(dir.to_owned());
        return Err(StoreCheckError::Replaced { path: dir.join(RAFT_DIR), remedy });
    }
    let lost = LostStores::of(dir, contents)?;
    let findings = |is_only_member| StoreFindings {
        has_raft_log: true,
        state: StateHistory {
            has_existed: contents.has_completed_start,
            is_outdated: lost.state.is_none() && labels.is_state_older(),
            is_only_member,
        },
        is_state_in_doubt: lost.state.is_some()
            || labels.is_state_older()
            || (labels.state.is_none() && contents.has_completed_start),
    };
    // The cluster file and the member list may name nodes that were removed, so ask the log.
    let logged = LoggedCluster::read(&dir.join(RAFT_DIR));
    if labels.raft.is_some() && !lost.any() && !labels.is_state_older() {
        // Consensus reports a log that cannot be read.
        return Ok(findings(logged.is_ok_and(|logged| logged.members == [me])));
    }
    let logged = logged?;
    let findings = findings(logged.members == [me]);
    if let Some(found) = logged.id.filter(|id| *id != cluster) {
        return Err(StoreCheckError::Foreign {
            path: dir.join(RAFT_DIR),
            found: format!("cluster {found}"),
            expected: format!("cluster {cluster}"),
        });
    }
    if findings.state.is_only_member {
        check_only_member(dir, lost, labels)?;
    } else if let Some(path) = lost.state.filter(|path| *path != dir.join(STATE_DIR)) {
        // A rebuild would discard the other part, and all nodes may have had the same accident.
        let remedy = LossRemedy::Rebuild(dir.join(STATE_DIR));
        return Err(StoreCheckError::Missing { path, remedy });
    }
    Ok(findings)
}

fn check_only_member(
    dir: &Path,
    lost: LostStores,
    labels: StoreLabels,
) -> Result<(), StoreCheckError> {
    let missing = |path, contents| {
        let remedy = LossRemedy::Recover { dir: dir.to_owned(), contents };
        Err(StoreCheckError::Missing { path, remedy })
    };
    if let Some(path) = lost.state {
        return missing(path, "values, files, actors, schedules and durable calls");
    }
    if lost.blobs {
        return missing(dir.join(BLOBS_DIR), "modules");
    }
    if labels.is_state_older() {
        let remedy = LossRemedy::Recover { dir: dir.to_owned(), contents: "later writes" };
        return Err(StoreCheckError::Replaced { path: dir.join(STATE_DIR), remedy });
    }
    Ok(())
}

/// Checks that no node has run in `dir`, before it becomes the directory of a new one.
pub(crate) fn check_unused(dir: &Path) -> Result<(), StoreCheckError> {
    if exists(&dir.join(IDENTITY_FILE))? || !DirectoryContents::read(dir, false)?.is_unused() {
        return Err(StoreCheckError::Used(dir.to_owned()));
    }
    check_spill_is_empty(dir)
}

fn check_spill_is_empty(dir: &Path) -> Result<(), StoreCheckError> {
    let spill = dir.join(SPILL_DIR);
    if has_content(&spill)? {
        return Err(StoreCheckError::Occupied(spill));
    }
    Ok(())
}
