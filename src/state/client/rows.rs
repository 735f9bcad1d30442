//! The client side of rows, in which the shards store durable calls. The server side is in
//! `driver::row_ops`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{CallId, Name, NodeId};
use faasm_wire::calls::records::{CallRow, ListRows, MAX_ROWS, RowRequest, RowResponse, row_key};
use faasm_wire::state::shards::SHARDS;
use faasm_wire::state::{OwnerResponse, StateNodeRequest, StateNodeResponse, ValueOp};
use futures_util::future::join_all;
use tokio::time::timeout_at;

use crate::driver::ShardInput;
use crate::driver::row_ops::RowPage;
use crate::global::{Destination, StateError};
use crate::peer_query::query_node;
use crate::setup::State;

const LIST_RETRY_DELAY: Duration = Duration::from_millis(100);

impl State {
    /// Sends a request and its body to the primary of the row's shard, retrying until the deadline.
    pub async fn request_row(
        &self,
        request: RowRequest,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(RowResponse, Bytes), StateError> {
        let to = Destination { key: Arc::new(row_key(request.call)), proof: None, deadline };
        match self.client().request(&to, ValueOp::Row(Box::new(request)), body).await? {
            (OwnerResponse::Row(reply), bytes) => Ok((*reply, bytes)),
            _ => Err(StateError::Unavailable("the primary sent an unexpected reply".into())),
        }
    }

    /// Deletes the rows of a user's requests before `before_us` from the shards served here.
    pub fn forget_rows(&self, user: &Name, before_us: u64) {
        self.driver_handle().send(ShardInput::DeleteRows(user.to_string(), before_us));
    }

    /// Returns up to `max` rows that need a coordinator, from the shards that this node serves.
    pub async fn orphaned_rows(&self, max: usize) -> Vec<CallRow> {
        let rows = self.driver_handle().query(|reply| ShardInput::OrphanedRows(max, reply));
        rows.await.unwrap_or_default()
    }

    /// Returns a page of the schedules on the shards that this node serves, newest first. There
    /// are none until the node's time is confirmed, because it cannot judge their due times.
    pub async fn served_schedules(&self, after: Option<(u64, CallId)>) -> Vec<CallRow> {
        let (_, net, _) = self.cluster();
        if net.clock().confirmed_ms() == 0 {
            return Vec::new();
        }
        let list = ListRows {
            user: String::new(),
            name: String::new(),
            phases: Vec::new(),
            schedules: true,
            after,
            limit: MAX_ROWS,
        };
        self.driver_handle().list_rows(list).await.0
    }

    /// Lists the rows of all shards, newest first. Fails if a shard is not served by the deadline.
    pub async fn list_rows(
        &self,
        list: ListRows,
        deadline: Instant,
    ) -> Result<Vec<CallRow>, StateError> {
        loop {
            let (rows, covered) = self.list_rows_once(&list, deadline).await;
            if covered.count() == u32::from(SHARDS) {
                return Ok(rows);
            }
            // After a start or a failover, some shards are served only a moment later.
            if Instant::now() + LIST_RETRY_DELAY >= deadline {
                let reason = format!("only {} of {SHARDS} shards are available", covered.count());
                return Err(StateError::Unavailable(reason));
            }
            tokio::time::sleep(LIST_RETRY_DELAY).await;
        }
    }

    /// Queries each primary once.
    async fn list_rows_once(&self, list: &ListRows, deadline: Instant) -> RowPage {
        let (me, net, consensus) = self.cluster();
        let shards = consensus.shards();
        let nodes: BTreeSet<NodeId> = shards.iter().map(|(_, shard)| shard.owner).collect();
        let requests = nodes.into_iter().map(|node| async move {
            if node == me {
                let own = self.driver_handle().list_rows(list.clone());
                return timeout_at(deadline.into(), own).await.ok();
            }
            match query_node(net, node, &StateNodeRequest::Rows(list.clone()), deadline).await? {
                StateNodeResponse::Rows(rows, shards) => Some((rows, shards)),
                _ => None,
            }
        });
        let (mut all, mut covered) = RowPage::default();
        for (rows, shards) in join_all(requests).await.into_iter().flatten() {
            all.extend(rows);
            covered = covered.union(shards);
        }
        list.sort_and_truncate(&mut all);
        (all, covered)
    }
}
