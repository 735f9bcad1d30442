//! The initial log of a new Raft group.

use raft::eraftpb::HardState;

use super::group_config::GroupConfig;
use super::log::{DiskWrite, LoadedLog, LogPosition};
use crate::consensus::machine::StateMachine;

/// Every log starts with a snapshot that contains only the initial configuration. A node that joins
/// later has an empty log, so it always receives a snapshot and learns the configuration from it.
const FIRST: LogPosition = LogPosition { index: 1, term: 1 };

/// Returns the log of an initial member, and the write that persists it.
pub fn begin(conf: GroupConfig) -> (LoadedLog, DiskWrite) {
    let data = StateMachine::begin(FIRST.index, conf).snapshot();
    let hard_state = HardState { term: FIRST.term, commit: FIRST.index, ..HardState::default() };
    let bytes = data.clone().into();
    let write = DiskWrite::Reset { hard_state: hard_state.clone(), snapshot: FIRST, data: bytes };
    let snapshot = Some((FIRST, data));
    (LoadedLog { hard_state, base: FIRST, snapshot, ..LoadedLog::default() }, write)
}
