//! Implements global locks for this node's calls on top of consensus.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use faasm_consensus::Consensus;
use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{LockMode, LockProof};
use faasm_wire::state::shards::StateKey;
use futures_util::future::{BoxFuture, ready};

use crate::global::{GlobalLocks, LockError};

pub struct LockGrants(pub Consensus);

impl GlobalLocks for LockGrants {
    fn lock(
        &self,
        key: Arc<StateKey>,
        mode: LockMode,
        call: CallId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<LockProof, LockError>> {
        Box::pin(async move {
            let grant = self.0.lock(&key, mode, call, deadline).await?;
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
        Box::pin(ready(self.0.unlock(&key, mode, call)))
    }

    fn find_cycle(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> BoxFuture<'_, Vec<CallId>> {
        Box::pin(self.0.find_deadlock(waits))
    }

    fn is_held(&self, _key: &StateKey, _call: CallId, proof: LockProof) -> bool {
        // A grant is valid only in the session in which it was made.
        let session = self.0.session().filter(|_| self.0.session_is_live());
        session.is_some_and(|opened| opened < proof.token)
    }
}
