//! Implements global locks for this node's calls on top of consensus.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use faasm_consensus::Consensus;
use faasm_types::id::CallId;
use faasm_wire::locks::{LockMode, LockProof};
use faasm_wire::shards::StateKey;
use futures_util::future::{BoxFuture, ready};

use super::global::{GlobalLocks, LockError};

pub struct LockGrants {
    consensus: Consensus,
}

impl LockGrants {
    pub fn new(consensus: Consensus) -> Self {
        Self { consensus }
    }
}

impl GlobalLocks for LockGrants {
    fn lock(
        &self,
        key: Arc<StateKey>,
        mode: LockMode,
        call: CallId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<LockProof, LockError>> {
        Box::pin(async move {
            let granted = self.consensus.lock(&key, mode, call, deadline).await;
            let grant = granted.map_err(to_state_error)?;
            Ok(LockProof { token: grant.token, mode, epoch: grant.epoch })
        })
    }

    fn unlock(
        &self,
        key: Arc<StateKey>,
        mode: LockMode,
        call: CallId,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<(), LockError>> {
        Box::pin(ready(self.consensus.unlock(&key, mode, call).map_err(to_state_error)))
    }

    fn find_cycle(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> BoxFuture<'_, Vec<CallId>> {
        Box::pin(self.consensus.find_deadlock(waits))
    }

    fn is_held(&self, _key: &StateKey, _call: CallId, proof: LockProof) -> bool {
        // A grant is valid only in the session in which it was made.
        let session = self.consensus.session().filter(|_| self.consensus.session_is_live());
        session.is_some_and(|opened| opened < proof.token)
    }
}

fn to_state_error(error: faasm_consensus::LockError) -> LockError {
    match error {
        faasm_consensus::LockError::Deadlock => LockError::Deadlock,
        faasm_consensus::LockError::NotHeld => LockError::NotHeld,
        faasm_consensus::LockError::Full => LockError::Full,
        faasm_consensus::LockError::TimedOut => LockError::TimedOut,
        faasm_consensus::LockError::Lost => LockError::Lost,
        faasm_consensus::LockError::Invalid(_) | faasm_consensus::LockError::Unavailable(_) => {
            LockError::Unavailable
        }
    }
}
