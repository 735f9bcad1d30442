//! Confirms that a replica which has been moved to other nodes is no longer needed.

use std::sync::Arc;
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::repair::{RepairRequest, RepairResponse, VerifyPosition};
use faasm_wire::state::shards::ShardId;

use super::watchers::READ_BARRIER_TIMEOUT;
use super::{ShardDriver, ShardDriverShared, ShardInput};
use crate::peer_query::{has_shard, request_repair, served_shards};
use crate::ports::NodePorts;

/// The delay before a failed read barrier is repeated.
const BARRIER_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The shortest and the longest delay before a primary is asked again whether it serves its shard.
const SERVING_POLL_DELAY: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(5));
const SERVING_QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for its verification, which reads the whole replica.
const VERIFY_DELAY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// A slice may wait for a checkpoint, and fetch many copies.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(60);

/// A replica that one revision of the table does not assign to this node.
struct Departure {
    ports: NodePorts,
    shared: Arc<ShardDriverShared>,
    shard: ShardId,
    revision: u64,
}

impl ShardDriver {
    /// Reports [`ShardInput::TableConfirmed`] once the primary is known to have everything.
    pub(super) fn confirm_table(&self, shard: ShardId, revision: u64) {
        let (ports, shared) = (self.ports.clone(), self.shared.clone());
        self.ports.spawn(Departure { ports, shared, shard, revision }.confirm());
    }
}

impl Departure {
    /// A node without a majority receives no further revisions, so these tasks cannot accumulate.
    async fn confirm(self) {
        // The table also lists suspect and lost replicas as in sync, so this one may be the last
        // that is complete. Only a primary that serves proves otherwise.
        let mut backoff = Backoff::new(SERVING_POLL_DELAY.0, SERVING_POLL_DELAY.1);
        loop {
            let Some(primary) = self.primary() else { return };
            let deadline = clock::now() + SERVING_QUERY_TIMEOUT;
            let served = served_shards(&*self.ports.network, primary, deadline).await;
            if served.is_some_and(|served| has_shard(served, self.shard)) {
                break;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        // A rebuild copies damaged parts as they are, so this replica may have their last copies.
        let mut backoff = Backoff::new(VERIFY_DELAY.0, VERIFY_DELAY.1);
        while self.ports.consensus.cluster_version().allows(PROTOCOL_0_5) {
            let permit = self.shared.departure_checks.acquire().await;
            let Some(primary) = self.primary() else { return };
            if self.needs_no_copy(primary).await {
                break;
            }
            drop(permit);
            tokio::time::sleep(backoff.next_delay()).await;
        }
        while !self.shared.stopped() {
            if self.ports.consensus.read_barrier(clock::now() + READ_BARRIER_TIMEOUT).await {
                let confirmed = ShardInput::TableConfirmed(self.shard, self.revision);
                return self.shared.enqueue(confirmed).await;
            }
            tokio::time::sleep(BARRIER_RETRY_DELAY).await;
        }
    }

    /// `None` after a shutdown, or after a later revision, which has a confirmation of its own.
    fn primary(&self) -> Option<NodeId> {
        let entry = self.ports.consensus.shard(self.shard)?;
        (entry.revision == self.revision && !self.shared.stopped()).then_some(entry.owner)
    }

    /// Has the primary verify and repair its replica. Returns whether all damage that remains is
    /// irreparable.
    async fn needs_no_copy(&self, primary: NodeId) -> bool {
        let mut next = Some(VerifyPosition::Start);
        while let Some(from) = next {
            let request = RepairRequest::Verify { shard: self.shard, from };
            let deadline = clock::now() + VERIFY_TIMEOUT;
            match request_repair(&*self.ports.network, primary, request, deadline).await {
                Some((RepairResponse::Verified(slice), _)) if slice.is_final => next = slice.next,
                _ => return false,
            }
        }
        true
    }
}
