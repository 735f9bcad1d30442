//! Charges the records of a durable turn to the node's guest memory, until they are committed.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_util::budget::ByteShare;
use wasmtime::Result;

use super::format::{MAX_RECORD, StateEncoder};
use crate::InstanceState;
use crate::termination::abort_call;

/// The bytes that the call's account holds for the records that are being encoded.
#[derive(Default)]
pub struct CommitCharge(u64);

impl CommitCharge {
    /// Waits for the memory of the encoder's records, including the one that it is filling. A turn
    /// with a single record never waits.
    pub async fn cover(&mut self, state: &mut InstanceState, encoder: &StateEncoder) -> Result<()> {
        let needed = ((encoder.full_count() + 1) * MAX_RECORD) as u64;
        if encoder.full_count() == 0 || needed <= self.0 {
            return Ok(());
        }
        if !state.charge_memory(needed - self.0).await {
            let detail = "failed to record the changes of the actor's turn: the node's guest memory \
                          budget is exhausted; change less memory in one turn, or use a node with more";
            return Err(abort_call(CallError::new(Errno::NoMem, detail)));
        }
        self.0 = needed;
        Ok(())
    }

    /// Moves the charge from the call to its records, because the instance does not wait for their
    /// commit. Records that exist already are committed even if the budget has no capacity for them.
    pub fn attach_to(self, state: &mut InstanceState, mut records: Vec<Bytes>) -> Vec<Bytes> {
        let total = records.iter().map(|record| record.len() as u64).sum();
        if self.0 > 0 {
            state.memory_account.discharge(self.0);
        }
        if let Some(last) = records.last_mut()
            && let Some(share) = state.memory_account.budget().share(total)
        {
            *last = Bytes::from_owner(ChargedRecord { bytes: std::mem::take(last), _share: share });
        }
        records
    }
}

struct ChargedRecord {
    bytes: Bytes,
    _share: ByteShare,
}

impl AsRef<[u8]> for ChargedRecord {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
