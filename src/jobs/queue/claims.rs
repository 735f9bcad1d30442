//! The cores and memory that the ranks on this node have claimed. Each rank's permit holds its share.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use faasm_calls::role::CallRole;
use faasm_calls::{Calls, MAX_JOB_DEADLINE};
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::jobs::queue::{
    ClaimCondition, ClaimRanks, HeldClaim, JobSubmission, QueueReport, RankResources,
};
use parking_lot::Mutex;

use super::options::ONE_CORE;

/// A job and the ticket of its reservation.
type ClaimKey = (CallId, u64);

#[derive(Default)]
pub struct ClaimTable {
    claims: Mutex<BTreeMap<ClaimKey, JobClaim>>,
}

struct JobClaim {
    submission: JobSubmission,
    per_rank: RankResources,
    ranks: u32,
    ends_at: Instant,
}

/// The share of one rank. Released when dropped.
pub struct RankClaim {
    table: Arc<ClaimTable>,
    key: ClaimKey,
}

/// What the calls on this node use, whatever they have claimed.
pub struct NodeUsage {
    total: RankResources,
    memory_free: u64,
    by_claim: HashMap<ClaimKey, u64>,
}

impl NodeUsage {
    pub fn measure(calls: &Calls) -> Self {
        let mut by_claim = HashMap::new();
        // Ranks are read first. One that grows meanwhile then counts twice, rather than not at all.
        calls.read(|tree| {
            for live in tree.hosted() {
                if let CallRole::Rank(rank, ticket) = &live.spec.role {
                    let used = live.peak_memory.load(Ordering::Relaxed);
                    *by_claim.entry((rank.world, *ticket)).or_default() += used;
                }
            }
        });
        let node = calls.node.scheduler.resources_for(calls.node.me);
        let cpus = ONE_CORE.cpus * u64::from(node.workers.max(1));
        // Without holders, only caches use the memory, and they shrink under pressure.
        let memory_free = if node.holders == 0 { node.memory_limit } else { node.memory_free };
        Self { total: RankResources { cpus, memory: node.memory_limit }, memory_free, by_claim }
    }
}

impl ClaimTable {
    /// Describes the node and its claims, but no waiting jobs.
    pub fn report(&self, usage: &NodeUsage) -> QueueReport {
        let mut report = QueueReport { total: usage.total, ..QueueReport::default() };
        let mut unclaimed = usage.total;
        let mut memory_free = usage.memory_free;
        for (key, claim) in &*self.claims.lock() {
            let claimed = claim.per_rank * claim.ranks;
            let used = usage.by_claim.get(key).copied().unwrap_or(0);
            unclaimed = unclaimed.saturating_sub(claimed);
            memory_free = memory_free.saturating_sub(claimed.memory.saturating_sub(used));
            report.claims.push(HeldClaim {
                submission: claim.submission.clone(),
                held: RankResources { memory: claimed.memory.max(used), ..claimed },
                remaining_ms: clock::remaining(claim.ends_at).as_millis() as u64,
            });
        }
        report.free = RankResources { memory: unclaimed.memory.min(memory_free), ..unclaimed };
        report
    }

    /// Returns the shares of all ranks, or else how many ranks would fit. Callers must not overlap.
    pub fn claim(
        self: &Arc<Self>,
        job: CallId,
        request: &ClaimRanks,
        usage: &NodeUsage,
    ) -> Result<Vec<RankClaim>, u32> {
        let ClaimRanks { permits, per_rank, condition, submitted_us, time_limit_ms } = request;
        let report = self.report(usage);
        let capacity = report.free.count(*per_rank);
        let is_granted = match condition {
            ClaimCondition::Free => capacity >= permits.ranks,
            ClaimCondition::Unshared => {
                capacity >= permits.ranks || report.claims.iter().all(|it| it.submission.job == job)
            }
            ClaimCondition::Always => true,
        };
        if !is_granted {
            return Err(capacity);
        }
        let key = (job, permits.ticket);
        let mut claims = self.claims.lock();
        let claim = claims.entry(key).or_insert_with(|| JobClaim {
            submission: JobSubmission {
                job,
                user: permits.user.clone(),
                submitted_us: *submitted_us,
            },
            per_rank: *per_rank,
            ranks: 0,
            ends_at: clock::now() + Duration::from_millis(*time_limit_ms).min(MAX_JOB_DEADLINE),
        });
        claim.ranks += permits.ranks;
        Ok((0..permits.ranks).map(|_| RankClaim { table: self.clone(), key }).collect())
    }
}

impl Drop for RankClaim {
    fn drop(&mut self) {
        let mut claims = self.table.claims.lock();
        let claim = claims.get_mut(&self.key).expect("a claim lasts as long as its ranks");
        claim.ranks -= 1;
        if claim.ranks == 0 {
            claims.remove(&self.key);
        }
    }
}
