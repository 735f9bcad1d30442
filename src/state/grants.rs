//! Implements global locks for this node's calls on top of consensus.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, ready};

use super::global::{GlobalLocks, LockError};
use crate::consensus::{self, Consensus};
use crate::id::CallId;
use crate::wire::locks::{LockMode, LockProof};
use crate::wire::shards::StateKey;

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

fn to_state_error(error: consensus::LockError) -> LockError {
    match error {
        consensus::LockError::Deadlock => LockError::Deadlock,
        consensus::LockError::NotHeld => LockError::NotHeld,
        consensus::LockError::Full => LockError::Full,
        consensus::LockError::TimedOut => LockError::TimedOut,
        consensus::LockError::Lost => LockError::Lost,
        consensus::LockError::Invalid(_) | consensus::LockError::Unavailable(_) => {
            LockError::Unavailable
        }
    }
}
