//! Charges the records of a durable turn to the node's guest memory, until they are committed.

use std::sync::Arc;

use bytes::Bytes;
use faasm_util::budget::{ByteBudget, ByteShare};

/// Charges as much of the records as fits, so that other calls wait for their commit. The turn
/// neither waits nor fails, because its handler has succeeded and its message would be lost.
///
/// The records own the charge, because the instance does not wait for their commit.
pub fn charge_until_committed(budget: &Arc<ByteBudget>, mut records: Vec<Bytes>) -> Vec<Bytes> {
    let total: u64 = records.iter().map(|record| record.len() as u64).sum();
    if let Some(last) = records.last_mut()
        && let Some(share) =
            budget.share(total).or_else(|| budget.share(budget.available().min(total)))
    {
        *last = Bytes::from_owner(ChargedRecord { bytes: std::mem::take(last), _share: share });
    }
    records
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
