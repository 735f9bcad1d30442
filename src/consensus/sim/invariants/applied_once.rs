//! Exactly-once application: a proposal that is in the log several times takes effect only at its
//! first index. The registry is compared with a model that has no deduplication window.

use std::collections::{BTreeMap, BTreeSet};

use faasm_harness::{Violation, violation};
use faasm_wire::consensus::{ConsensusCommand, RequestId};

use super::committed_never_lost::CommittedLog;
use crate::core::ConsensusCore;
use crate::entry::decode_entry;
use crate::machine::StateMachine;
use crate::raft::group_config::GroupConfig;
use crate::sim::disk::{CONF_CHANGE_TAG, SimRaftDisk};

/// Compares a node's functions with those that the model derives from the log.
pub fn check(
    log: &CommittedLog,
    groups: &BTreeMap<u64, GroupConfig>,
    core: &ConsensusCore<SimRaftDisk>,
) -> Result<(), Violation> {
    let model = model(log, groups)?;
    let functions = core.machine().functions().iter();
    let found: BTreeMap<_, _> =
        functions.map(|(key, entry)| (key.name.to_string(), entry.version)).collect();
    if found == model {
        return Ok(());
    }
    Err(violation!("the registry is {found:?}, and the log says {model:?}"))
}

/// Proposals of removed members have no effect. Membership comes from a separate state machine,
/// which replays the whole log without snapshots or restarts.
fn model(
    log: &CommittedLog,
    groups: &BTreeMap<u64, GroupConfig>,
) -> Result<BTreeMap<String, u64>, Violation> {
    let mut functions = BTreeMap::new();
    let mut done: BTreeSet<RequestId> = BTreeSet::new();
    let mut replay = StateMachine::bootstrap(1, groups.get(&1).cloned().unwrap_or_default());
    for (index, data) in log.entries() {
        if let Some(conf) = groups.get(&index) {
            replay.reconfigure(index, conf.clone());
        }
        if data.is_empty() || data.first() == Some(&CONF_CHANGE_TAG) {
            continue;
        }
        let proposal = decode_entry(data).map_err(|error| violation!("{error}"))?;
        let id = proposal.id;
        let removed = replay.members().was_removed(id.node);
        replay.apply(index, data).map_err(|error| violation!("{error}"))?;
        let newest = done.iter().filter(|other| other.node == id.node).max();
        let is_stale = newest.is_some_and(|newest| newest.incarnation > id.incarnation);
        if removed || is_stale || !done.insert(id) {
            continue;
        }
        match proposal.command {
            ConsensusCommand::PutFunction { name, .. } => drop(functions.insert(name, index)),
            ConsensusCommand::DeleteFunction { name, .. } => drop(functions.remove(&name)),
            _ => {}
        }
    }
    Ok(functions)
}
