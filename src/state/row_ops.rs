//! The primary's side of rows, which store durable calls: replies, listings and expiry.

use std::time::Instant;

use tokio::sync::oneshot;

use super::driver::ShardDriver;
use super::pending_ops::{OnceLogged, OwnerOp};
use super::values::{CallRows, RowPlace};
use crate::clock::now_us;
use crate::wire::records::{CallRow, ListRows, MAX_ROWS, RowAnswer, RowChange};
use crate::wire::shards::{ShardId, ShardSet};
use crate::wire::state::{OpRefusal, OwnerAnswer};

/// The maximum number of rows in each shard, per user and in total. Across the cluster, that is
/// 262,144 and about a million. A row takes about 600 bytes of memory. The oldest completed calls
/// are deleted first.
const MOST_OF_USER: usize = 2_048;
const MOST: usize = 8_192;

/// A page of rows, and the shards that it covers.
pub type RowPage = (Vec<CallRow>, ShardSet);

impl ShardDriver {
    /// Sends a reply whose body is read from the stored input or output of a durable call.
    pub(super) fn answer_row(
        &mut self,
        shard: ShardId,
        job: OwnerOp,
        answer: RowAnswer,
        (places, skip): (&[RowPlace], u64),
        now: Instant,
    ) {
        if self.serves(shard).is_none() {
            return job.refuse(OpRefusal::NotOwner);
        }
        match self.store.read_rows(shard, places, skip) {
            Ok(bytes) => job.answer(OwnerAnswer::Row(Box::new(answer)), bytes),
            Err(error) => {
                job.refuse(OpRefusal::NotOwner);
                self.copy_failed(shard, &error, now);
            }
        }
    }

    /// Deletes the rows that have expired or exceed the limits.
    pub(super) fn tidy_rows(&mut self, now: Instant) {
        self.change_rows(|rows| rows.overdue(now_us() / 1000, (MOST_OF_USER, MOST)), now);
    }

    /// Deletes the calls and schedules of a removed user.
    pub(super) fn forget_rows(&mut self, user: &str, before_us: u64, now: Instant) {
        self.change_rows(|rows| rows.of_removed(user, before_us), now);
    }

    fn change_rows(&mut self, change: impl Fn(&CallRows) -> Option<RowChange>, now: Instant) {
        let served: Vec<ShardId> =
            self.copies.keys().copied().filter(|shard| self.serves(*shard).is_some()).collect();
        for shard in served {
            match self.store.row_change(shard, &change) {
                Ok(None) => {}
                Ok(Some(body)) => drop(self.write(shard, body, OnceLogged::Own, now)),
                Err(error) => self.copy_failed(shard, &error, now),
            }
        }
    }

    /// Finds the rows of calls that have no coordinator, on the shards that this node serves.
    pub(super) fn deserted(&self, most: usize, reply: oneshot::Sender<Vec<CallRow>>) {
        let is_over = |node, opened| self.has_ended(node, opened);
        let mut found = Vec::new();
        for shard in self.copies.keys().filter(|shard| self.serves(**shard).is_some()) {
            let left = most.saturating_sub(found.len());
            let rows = self.store.deserted(*shard, now_us() / 1000, &is_over, left);
            found.extend(rows.unwrap_or_default());
            if found.len() >= most {
                break;
            }
        }
        // Sending fails only if the requester has gone.
        let _ = reply.send(found);
    }

    /// Lists rows on the shards that this node serves, on a blocking thread.
    pub(super) fn list_rows(&self, list: ListRows, reply: oneshot::Sender<RowPage>) {
        let list = ListRows { most: list.most.min(MAX_ROWS), ..list };
        self.list_served(reply, move |store, shards| {
            let mut all = Vec::new();
            for shard in shards {
                all.extend(store.list_rows(*shard, &list)?);
                list.cut(&mut all);
            }
            Ok(all)
        });
    }
}

impl super::driver::OwnedShards {
    /// Deletes the rows of a user's requests before `before_us` from the shards that this node
    /// serves.
    pub fn forget_rows(&self, user: &str, before_us: u64) {
        self.try_tell(|| super::driver::ShardInput::ForgetRows(user.to_owned(), before_us));
    }

    /// Finds the rows of calls that have no coordinator, on the shards that this node serves.
    pub async fn deserted(&self, most: usize) -> Vec<CallRow> {
        let (reply, answer) = oneshot::channel();
        let told = self.try_tell(|| super::driver::ShardInput::Deserted(most, reply));
        if told { answer.await.unwrap_or_default() } else { Vec::new() }
    }

    /// Lists rows on the shards that this node serves.
    pub async fn list_rows(&self, list: ListRows) -> RowPage {
        let (reply, answer) = oneshot::channel();
        let told = self.try_tell(|| super::driver::ShardInput::ListRows(Box::new(list), reply));
        if told { answer.await.unwrap_or_default() } else { RowPage::default() }
    }
}
