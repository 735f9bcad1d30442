//! Deletes the calls, records and schedules of a removed user.

use faasm_calls::tree::CancelScope;
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, Name};
use faasm_wire::calls::records::{ListRows, MAX_ROWS, RowPhase};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Records;

const CONCURRENT_DELETES: usize = 32;

impl Records {
    /// Cancels the calls of a removed user, and deletes its records and schedules on this node.
    pub fn remove_user(&self, user: &Name) {
        self.calls.cancel_here(CancelScope::User(user.clone()));
        self.calls.recent_outcomes.lock().remove_user(user);
        self.in_memory.remove_user(user);
        // There may be a new user of the same name by now.
        let since_ms = self.calls.node.consensus.user_created_ms(user);
        self.rows.0.delete_user(user, if since_ms == 0 { u64::MAX } else { since_ms * 1000 });
    }

    /// Deletes, on all shards, the schedules and delayed calls that a user requested before
    /// `before_us`. [`Self::remove_user`] misses those on a shard that has no primary at that moment,
    /// and unlike the records of completed calls they do not expire.
    pub async fn delete_pending(&self, user: &Name, before_us: u64) -> Result<(), CallError> {
        for schedules in [true, false] {
            let list = ListRows {
                user: user.to_string(),
                name: String::new(),
                phases: vec![RowPhase::Waiting],
                schedules,
                after: Some((before_us, CallId(0))),
                limit: MAX_ROWS,
            };
            loop {
                let rows = self.rows.list(list.clone()).await?;
                if rows.is_empty() {
                    break;
                }
                let deletes = stream::iter(rows)
                    .map(|row| async move { self.rows.withdraw(&row).await.map(drop) });
                deletes.buffer_unordered(CONCURRENT_DELETES).try_collect::<()>().await?;
            }
        }
        Ok(())
    }
}
