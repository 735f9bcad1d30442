//! Chooses the ids of new durable calls, so that their rows are replicated in batches.
//!
//! An id selects the shard of its row. With independent ids, a burst of calls puts about one record
//! on each shard, and every record needs its own replication messages and its own turn to be
//! applied. Like Kafka's sticky partitioner, this module gives consecutive calls ids in the same
//! shard, and then moves on to the next shard.
//!
//! This affects only performance: any node still finds a row from its id alone. The shards take
//! turns wherever their primaries are, because each retains only a limited number of rows.

use std::time::{Duration, Instant};

use faasm_types::id::CallId;
use faasm_wire::calls::records::row_shard;
use faasm_wire::state::shards::{SHARDS, ShardId};

/// The most calls in one shard's turn. This exceeds the records of a typical group commit, and is
/// an eighth of the rows that a shard retains for one user.
const MAX_CALLS_PER_TURN: u32 = 256;
/// The longest turn. It keeps calls with large payloads from queueing at one primary, and a client
/// that retries from returning to a failed shard.
const MAX_TURN_DURATION: Duration = Duration::from_millis(50);
/// The number of ids to try. One in 128 matches, so all fail with a probability of about 1e-14.
const MAX_CANDIDATES: u128 = 4_096;

/// Assigns the durable calls of one node to shards.
#[derive(Debug, Default)]
pub(super) struct StickyShard(Option<ShardTurn>);

#[derive(Debug)]
struct ShardTurn {
    shard: ShardId,
    started_at: Instant,
    calls: u32,
}

impl StickyShard {
    /// Returns the shard for a call that is created at `now`. `random` selects the shard of the
    /// first turn.
    pub fn assign(&mut self, random: CallId, now: Instant) -> ShardId {
        let new_turn = |shard| ShardTurn { shard, started_at: now, calls: 0 };
        let turn = self.0.get_or_insert_with(|| new_turn(row_shard(random)));
        if turn.calls == MAX_CALLS_PER_TURN || now >= turn.started_at + MAX_TURN_DURATION {
            *turn = new_turn(ShardId((turn.shard.0 + 1) % SHARDS));
        }
        turn.calls += 1;
        turn.shard
    }
}

/// Returns an id in `shard` that differs from `random` only in its low 12 bits, or `random` itself
/// if there is none.
pub(super) fn id_in_shard(random: CallId, shard: ShardId) -> CallId {
    let mut candidates = (0..MAX_CANDIDATES).map(|bits| CallId(random.0 ^ bits));
    candidates.find(|call| row_shard(*call) == shard).unwrap_or(random)
}

#[cfg(test)]
mod tests {
    use faasm_wire::calls::records::row_key;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn an_id_moves_to_the_shard_that_will_store_its_row() {
        let mut rng = StdRng::seed_from_u64(1);
        for shard in (0..SHARDS).map(ShardId) {
            for random in [0, u128::MAX, rng.random()].map(CallId) {
                let call = id_in_shard(random, shard);
                assert_eq!(row_key(call).shard(), shard);
                assert_eq!(call.0 >> 12, random.0 >> 12, "the high bits should stay random");
            }
        }
    }

    /// Checks that each shard in turn receives `per_turn` calls, twice over.
    fn check_turns(interval: Duration, per_turn: u32) {
        let (mut sticky, mut now) = (StickyShard::default(), Instant::now());
        let first = row_shard(CallId(7)).0;
        for turn in 0..2 * SHARDS {
            for _ in 0..per_turn {
                assert_eq!(sticky.assign(CallId(7), now), ShardId((first + turn) % SHARDS));
                now += interval;
            }
        }
    }

    #[test]
    fn a_burst_fills_all_shards_equally() {
        check_turns(Duration::ZERO, MAX_CALLS_PER_TURN);
    }

    #[test]
    fn a_turn_ends_when_its_time_is_up() {
        check_turns(MAX_TURN_DURATION / 5, 5);
        check_turns(MAX_TURN_DURATION * 5, 1);
    }
}
