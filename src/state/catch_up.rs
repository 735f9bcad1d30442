//! Determines whether a restarted node has caught up, so that a rolling restart can proceed.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::clock;
use crate::consensus::Consensus;
use crate::wire::shards::ShardEntry;

/// How long a node waits for its replicas to catch up before it reports ready anyway.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Tracks this node's current session and when it was first seen.
#[derive(Default)]
pub struct CatchUpWatch(Mutex<Option<(u64, Instant)>>);

impl CatchUpWatch {
    /// Whether all replicas on this node are in sync, or the timeout has elapsed.
    pub fn is_done(&self, consensus: &Consensus) -> bool {
        let Some(session) = consensus.own_session() else { return false };
        let mut seen = self.0.lock();
        seen.take_if(|(opened, _)| *opened != session.opened);
        let (_, since) = *seen.get_or_insert((session.opened, clock::now()));
        let me = session.node;
        let is_lagging =
            |shard: &ShardEntry| shard.targets.contains(&me) && !shard.in_sync.contains(&me);
        clock::now() >= since + CATCH_UP_TIMEOUT
            || !consensus.shards().iter().any(|(_, shard)| is_lagging(shard))
    }
}
