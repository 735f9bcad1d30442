//! Validates the lock commands in the log and applies them to the lock table.

use super::table::{LockChange, LockEnd, LockTable};
use crate::id::{MAX_NAME_LEN, NodeId};
use crate::wire::consensus::{CommandResponse, SessionId};
use crate::wire::locks::{LockAnswer, LockCommand, LockOwner};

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
        made: &mut Vec<LockChange>,
    ) -> CommandResponse {
        let holder = match &command {
            LockCommand::Acquire { holder, .. }
            | LockCommand::GiveUp { holder, .. }
            | LockCommand::Release { holder, .. }
            | LockCommand::Await { holder, .. }
            | LockCommand::AwaitAny { holder, .. } => Some(*holder),
            LockCommand::End { .. } => None,
        };
        // A node may act only for its own calls, and only in its current session.
        if holder.is_some_and(|holder| proposer.session != Some(holder.session)) {
            return CommandResponse::Refused("the session of the call's node has ended".into());
        }
        let answer = match command {
            LockCommand::Acquire { key, .. }
                if !key.is_valid() || key.user.len() > MAX_NAME_LEN || key.user.is_empty() =>
            {
                return CommandResponse::Refused("invalid lock key".into());
            }
            LockCommand::Acquire { key, mode, holder } => {
                self.acquire(index, key, mode, holder, made)
            }
            LockCommand::Release { key, mode, holder } => {
                self.release(index, &key, mode, holder, made)
            }
            LockCommand::GiveUp { key, holder } => {
                self.give_up(index, &key, holder, made);
                return CommandResponse::Done;
            }
            LockCommand::End { holders } => {
                let own = |holder: &&LockOwner| holder.session.node == proposer.node;
                let holders: Vec<_> = holders.iter().filter(own).copied().collect();
                self.end(index, &holders, LockEnd::Call, made);
                return CommandResponse::Done;
            }
            LockCommand::Await { holder, child } => {
                waits(self.awaits(index, holder, child.into_iter().collect(), made))
            }
            LockCommand::AwaitAny { holder, children } => {
                waits(self.awaits(index, holder, children, made))
            }
        };
        CommandResponse::Lock(Box::new(answer))
    }
}

fn waits(known: bool) -> LockAnswer {
    if known { LockAnswer::Queued } else { LockAnswer::Full }
}
