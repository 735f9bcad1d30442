//! The initial log of a new Raft group.

use raft::eraftpb::HardState;

use super::group_config::GroupConfig;
use super::log::{DiskWrite, LoadedLog, LogPosition};
use crate::machine::StateMachine;

/// Every log starts with a snapshot that contains only the initial configuration. A node that joins
/// later has an empty log, so it always receives a snapshot and learns the configuration from it.
const INITIAL_POSITION: LogPosition = LogPosition { index: 1, term: 1 };

/// Returns the log of an initial member, and the write that persists it.
pub fn initial_log(conf: GroupConfig) -> (LoadedLog, DiskWrite) {
    let base = INITIAL_POSITION;
    let state = StateMachine::bootstrap(base.index, conf).snapshot();
    let hard_state = HardState { term: base.term, commit: base.index, ..HardState::default() };
    let data = state.clone().into();
    let write = DiskWrite::Reset { hard_state: hard_state.clone(), snapshot: base, data };
    (LoadedLog { hard_state, base, snapshot: Some((base, state)), ..LoadedLog::default() }, write)
}
