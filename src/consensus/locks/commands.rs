//! Validates the lock commands in the log and applies them to the lock table.

use faasm_types::id::{MAX_NAME_LEN, NodeId};
use faasm_wire::consensus::locks::{LockCommand, LockOwner, LockResponse};
use faasm_wire::consensus::{CommandResponse, SessionId};

use super::table::{LockChange, LockReleaseCause, LockTable};

/// The node that proposed a lock command.
#[derive(Debug, Clone, Copy)]
pub struct LockProposer {
    pub node: NodeId,
    /// The node's current session, if it has one.
    pub session: Option<SessionId>,
}

impl LockTable {
    /// Applies the command at log index `index`, and appends the resulting changes to `changes`.
    pub fn apply(
        &mut self,
        index: u64,
        proposer: LockProposer,
        command: LockCommand,
        changes: &mut Vec<LockChange>,
    ) -> CommandResponse {
        let holder = match &command {
            LockCommand::Acquire { holder, .. }
            | LockCommand::Withdraw { holder, .. }
            | LockCommand::Release { holder, .. }
            | LockCommand::Await { holder, .. }
            | LockCommand::AwaitAny { holder, .. } => Some(*holder),
            LockCommand::End { .. } => None,
        };
        // A node may act only for its own calls, and only in its current session.
        if holder.is_some_and(|holder| proposer.session != Some(holder.session)) {
            return CommandResponse::Rejected("the session of the call's node has ended".into());
        }
        let response = match command {
            LockCommand::Acquire { key, .. }
                if !key.is_valid() || key.user.len() > MAX_NAME_LEN || key.user.is_empty() =>
            {
                return CommandResponse::Rejected("invalid lock key".into());
            }
            LockCommand::Acquire { key, mode, holder } => {
                self.acquire(index, key, mode, holder, changes)
            }
            LockCommand::Release { key, mode, holder } => {
                self.release(index, &key, mode, holder, changes)
            }
            LockCommand::Withdraw { key, holder } => {
                self.withdraw(index, &key, holder, changes);
                return CommandResponse::Done;
            }
            LockCommand::End { holders } => {
                let is_own = |holder: &&LockOwner| holder.session.node == proposer.node;
                let holders: Vec<_> = holders.iter().filter(is_own).copied().collect();
                self.end_calls(index, &holders, LockReleaseCause::CallEnded, changes);
                return CommandResponse::Done;
            }
            LockCommand::Await { holder, child } => {
                await_response(self.record_await(index, holder, Vec::from_iter(child), changes))
            }
            LockCommand::AwaitAny { holder, children } => {
                await_response(self.record_await(index, holder, children, changes))
            }
        };
        CommandResponse::Lock(Box::new(response))
    }
}

fn await_response(is_tracked: bool) -> LockResponse {
    if is_tracked { LockResponse::Queued } else { LockResponse::Full }
}
