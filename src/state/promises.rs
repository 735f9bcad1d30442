//! Read leases on the logs of file trees, which let a node open files without a round trip to the
//! log's primary. This is a pure state machine.
//!
//! The protocol is that of Gray and Cheriton's leases, on which NFSv4 read delegations also build.
//! A node that watches a value receives its version with a lease. For the next [`PROMISE`], no
//! other node is told of a newer version, so the holder can treat its own as the latest.
//!
//! It differs from its ancestors in three ways:
//! - Leases are never recalled. They last only milliseconds, so the primary waits for them to
//!   expire.
//! - A conflicting write is committed immediately. Only the replies that would reveal its version
//!   are delayed: its acknowledgement, and those to stats and watches.
//! - A sole holder does not wait for its own lease, because it knows of its own writes.
//!
//! Why this is safe:
//! - The holder measures a lease from before it sends the request. The primary measures it from the
//!   grant, and adds [`CLOCK_MARGIN`]. The lease therefore expires at the holder first, provided
//!   that the clocks run at about the same rate. They need not be synchronised.
//! - A write is not acknowledged while another node has a lease on an older version, so a holder
//!   never misses an acknowledged write.
//! - Leases are kept only in memory. A new primary does not know which ones its predecessor
//!   granted, so it withholds all such replies for one lease duration, like the grace period of
//!   NFSv4.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use crate::id::NodeId;
use crate::wire::shards::{ShardId, StateKey};
use crate::wire::state::{PROMISE, ValueVersion};

/// The primary honours a lease for this much longer than its holder relies on it.
const MARGIN: Duration = Duration::from_millis(1);

/// The leases that this node has granted.
#[derive(Debug, Default)]
pub struct VersionPromises {
    made: HashMap<StateKey, VersionPromise>,
    ends: VecDeque<(Instant, StateKey)>,
    /// For each shard, the time until which leases of the previous primary may be valid.
    before: HashMap<ShardId, Instant>,
}

#[derive(Debug)]
struct VersionPromise {
    version: ValueVersion,
    until: Instant,
    /// `None` if several nodes hold the lease.
    to: Option<NodeId>,
}

impl VersionPromises {
    /// Called when this node starts to serve a shard.
    pub fn begin(&mut self, shard: ShardId, now: Instant) {
        self.before.insert(shard, now + PROMISE + MARGIN);
    }

    /// Grants a lease on this version, and removes expired leases.
    pub fn make(&mut self, key: &StateKey, version: ValueVersion, to: NodeId, now: Instant) {
        while self.ends.front().is_some_and(|(until, _)| *until <= now) {
            let Some((_, key)) = self.ends.pop_front() else { break };
            if self.made.get(&key).is_some_and(|promise| promise.until <= now) {
                self.made.remove(&key);
            }
        }
        let until = now + PROMISE + MARGIN;
        let others = self.made.get(key).is_some_and(|promise| promise.to != Some(to));
        let promise = VersionPromise { version, until, to: (!others).then_some(to) };
        self.made.insert(key.clone(), promise);
        self.ends.push_back((until, key.clone()));
    }

    /// Returns the time until which `node` must not be told that the value has this version, or
    /// `None` if it may be told now. Only the values of file trees have leases.
    pub fn hold_back(
        &self,
        key: &StateKey,
        version: ValueVersion,
        node: Option<NodeId>,
        now: Instant,
    ) -> Option<Instant> {
        if !key.is_of_files() {
            return None;
        }
        let before = self.before.get(&key.shard()).copied();
        let made = self.made.get(key).filter(|promise| promise.version != version);
        let made = made.filter(|promise| node.is_none() || promise.to != node);
        let until = made.map(|promise| promise.until).max(before);
        until.filter(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::shards::FILES;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn nobody_hears_of_a_newer_version_while_another_node_relies_on_the_older() {
        let key = StateKey { user: "alice".into(), key: format!("{FILES}home/log") };
        let (one, two) = (NodeId(1), NodeId(2));
        let [old, new] = [3, 4].map(|seq| ValueVersion { generation: 1, seq });
        let (mut promises, now) = (VersionPromises::default(), Instant::now());
        let end = now + PROMISE + MARGIN;
        promises.make(&key, old, one, now);
        assert_eq!(promises.hold_back(&key, old, Some(two), now), None, "the version is unchanged");
        assert_eq!(promises.hold_back(&key, new, Some(one), now), None, "the holder wrote it");
        assert_eq!(promises.hold_back(&key, new, Some(two), now), Some(end));
        assert_eq!(promises.hold_back(&key, new, None, now), Some(end));
        promises.make(&key, old, two, now + MS);
        assert_eq!(promises.hold_back(&key, new, Some(one), now), Some(end + MS));
        assert_eq!(
            promises.hold_back(&key, new, Some(one), end + MS),
            None,
            "the lease has expired"
        );
        promises.make(&key, new, one, end + MS);
        assert_eq!(
            (promises.made.len(), promises.ends.len()),
            (1, 1),
            "expired leases are removed"
        );
        assert_eq!(promises.hold_back(&key, old, Some(one), end + MS), None);
    }

    #[test]
    fn promises_of_the_owner_before_are_kept() {
        let key = StateKey { user: "alice".into(), key: format!("{FILES}home/log") };
        let (version, now) = (ValueVersion { generation: 1, seq: 1 }, Instant::now());
        let mut promises = VersionPromises::default();
        promises.begin(key.shard(), now);
        let until = promises.hold_back(&key, version, Some(NodeId(1)), now);
        assert_eq!(until, Some(now + PROMISE + MARGIN));
        assert_eq!(promises.hold_back(&key, version, None, now + PROMISE + MARGIN), None);
        let other = StateKey { key: "value".into(), ..key };
        promises.begin(other.shard(), now);
        assert_eq!(
            promises.hold_back(&other, version, None, now),
            None,
            "other values have no leases"
        );
    }
}
