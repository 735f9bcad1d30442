//! Read leases on the logs of file trees, which let a node open files without a round trip to the
//! log's primary. This is a pure state machine.
//!
//! The protocol is that of Gray and Cheriton's leases, on which NFSv4 read delegations also build.
//! A node that watches a value receives its version with a lease. For [`READ_LEASE_DURATION`], no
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

use faasm_types::id::NodeId;
use faasm_wire::state::shards::{ShardId, StateKey};
use faasm_wire::state::{READ_LEASE_DURATION, ValueVersion};

/// The primary honours a lease for this much longer than its holder relies on it.
const CLOCK_MARGIN: Duration = Duration::from_millis(1);

/// The leases that this node has granted.
#[derive(Debug, Default)]
pub struct ReadLeases {
    granted: HashMap<StateKey, ReadLeaseGrant>,
    expiry_queue: VecDeque<(Instant, StateKey)>,
    /// For each shard, the time until which leases of the previous primary may be valid.
    grace_until: HashMap<ShardId, Instant>,
}

#[derive(Debug)]
struct ReadLeaseGrant {
    version: ValueVersion,
    until: Instant,
    /// `None` if several nodes hold the lease.
    holder: Option<NodeId>,
}

impl ReadLeases {
    /// Called when this node starts to serve a shard.
    pub fn start_grace_period(&mut self, shard: ShardId, now: Instant) {
        self.grace_until.insert(shard, now + READ_LEASE_DURATION + CLOCK_MARGIN);
    }

    /// Grants a lease on this version, and removes expired leases.
    pub fn grant(&mut self, key: &StateKey, version: ValueVersion, holder: NodeId, now: Instant) {
        while let Some((_, key)) = self.expiry_queue.pop_front_if(|(until, _)| *until <= now) {
            if self.granted.get(&key).is_some_and(|lease| lease.until <= now) {
                self.granted.remove(&key);
            }
        }
        let until = now + READ_LEASE_DURATION + CLOCK_MARGIN;
        let is_shared = self.granted.get(key).is_some_and(|lease| lease.holder != Some(holder));
        let lease = ReadLeaseGrant { version, until, holder: (!is_shared).then_some(holder) };
        self.granted.insert(key.clone(), lease);
        self.expiry_queue.push_back((until, key.clone()));
    }

    /// Returns the time until which `node` must not be told that the value has this version, or
    /// `None` if it may be told now. Only the values of file trees have leases.
    pub fn withhold_until(
        &self,
        key: &StateKey,
        version: ValueVersion,
        node: Option<NodeId>,
        now: Instant,
    ) -> Option<Instant> {
        if !key.is_file_key() {
            return None;
        }
        let grace = self.grace_until.get(&key.shard()).copied();
        let conflicting = self.granted.get(key).filter(|lease| lease.version != version);
        let conflicting = conflicting.filter(|lease| node.is_none() || lease.holder != node);
        let until = conflicting.map(|lease| lease.until).max(grace);
        until.filter(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use faasm_wire::state::shards::FILE_KEY_PREFIX;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_new_version_is_withheld_while_another_node_has_a_lease() {
        let key = StateKey { user: "alice".into(), key: format!("{FILE_KEY_PREFIX}home/log") };
        let (one, two) = (NodeId(1), NodeId(2));
        let [old, new] = [3, 4].map(|seq| ValueVersion { generation: 1, seq });
        let (mut leases, now) = (ReadLeases::default(), Instant::now());
        let end = now + READ_LEASE_DURATION + CLOCK_MARGIN;
        leases.grant(&key, old, one, now);
        assert_eq!(
            leases.withhold_until(&key, old, Some(two), now),
            None,
            "the version is unchanged"
        );
        assert_eq!(leases.withhold_until(&key, new, Some(one), now), None, "the holder wrote it");
        assert_eq!(leases.withhold_until(&key, new, Some(two), now), Some(end));
        assert_eq!(leases.withhold_until(&key, new, None, now), Some(end));
        leases.grant(&key, old, two, now + MS);
        assert_eq!(leases.withhold_until(&key, new, Some(one), now), Some(end + MS));
        assert_eq!(
            leases.withhold_until(&key, new, Some(one), end + MS),
            None,
            "the lease has expired"
        );
        leases.grant(&key, new, one, end + MS);
        assert_eq!(
            (leases.granted.len(), leases.expiry_queue.len()),
            (1, 1),
            "expired leases are removed"
        );
        assert_eq!(leases.withhold_until(&key, old, Some(one), end + MS), None);
    }

    #[test]
    fn leases_of_the_previous_primary_are_honoured() {
        let key = StateKey { user: "alice".into(), key: format!("{FILE_KEY_PREFIX}home/log") };
        let (version, now) = (ValueVersion { generation: 1, seq: 1 }, Instant::now());
        let mut leases = ReadLeases::default();
        leases.start_grace_period(key.shard(), now);
        let until = leases.withhold_until(&key, version, Some(NodeId(1)), now);
        assert_eq!(until, Some(now + READ_LEASE_DURATION + CLOCK_MARGIN));
        assert_eq!(
            leases.withhold_until(&key, version, None, now + READ_LEASE_DURATION + CLOCK_MARGIN),
            None
        );
        let other = StateKey { key: "value".into(), ..key };
        leases.start_grace_period(other.shard(), now);
        assert_eq!(
            leases.withhold_until(&other, version, None, now),
            None,
            "other values have no leases"
        );
    }
}
