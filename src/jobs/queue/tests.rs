//! The plans of the queue, for single situations and for traces of mixed jobs.

use std::collections::BTreeMap;

use faasm_types::id::{CallId, NodeId};
use faasm_wire::jobs::queue::{
    AllowedHost, HeldClaim, JobSubmission, QueueReport, RankGroup, RankLayout, RankResources,
    WaitingJob,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::backfill::{QueueDecision, QueueWait, plan};
use super::fit::JobAllocation;
use super::options::ONE_CORE;

const GIB: u64 = 1 << 30;
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// A job of one core for each rank. A lower number means an earlier submission.
fn job(number: u64, ranks: u32) -> WaitingJob {
    WaitingJob {
        submission: JobSubmission {
            job: CallId(number.into()),
            user: "alice".into(),
            submitted_us: number,
        },
        ranks,
        per_rank: ONE_CORE,
        time_limit_ms: DAY,
        layout: RankLayout::FewestNodes,
        hosts: Vec::new(),
        max_per_node: u32::MAX,
    }
}

/// Equal nodes, of which the first launches all jobs.
struct SimulatedCluster {
    nodes: u64,
    size: RankResources,
    now_ms: u64,
    /// Each job with its allocation and its start.
    running: Vec<(WaitingJob, JobAllocation, u64)>,
    waiting: Vec<WaitingJob>,
}

impl SimulatedCluster {
    fn new(nodes: u64, cores: u32, memory: u64) -> Self {
        let size = RankResources { memory, ..ONE_CORE * cores };
        Self { nodes, size, now_ms: 0, running: Vec::new(), waiting: Vec::new() }
    }

    fn report(&self, node: NodeId) -> QueueReport {
        let claims = self.running.iter().filter_map(|(job, allocation, start_ms)| {
            let remaining_ms = (start_ms + job.time_limit_ms).saturating_sub(self.now_ms);
            Some(HeldClaim {
                submission: job.submission.clone(),
                held: *allocation.claims.get(&node)?,
                remaining_ms,
            })
        });
        let claims: Vec<_> = claims.collect();
        let held = claims.iter().fold(RankResources::default(), |sum, claim| sum + claim.held);
        assert!(self.size.covers(held), "{node} is overcommitted");
        let waiting = if node == NodeId(1) { self.waiting.clone() } else { Vec::new() };
        QueueReport {
            accepting: true,
            total: self.size,
            free: self.size.saturating_sub(held),
            claims,
            waiting,
        }
    }

    /// Starts what the plan starts. Returns why each of the other jobs waits.
    fn round(&mut self) -> Vec<QueueWait> {
        let reports: BTreeMap<_, _> =
            (1..=self.nodes).map(|id| (NodeId(id), self.report(NodeId(id)))).collect();
        let mut decisions = plan(&reports, true);
        let mut reasons = Vec::new();
        for job in std::mem::take(&mut self.waiting) {
            match decisions
                .remove(&job.submission.job)
                .unwrap_or(QueueDecision::Wait(QueueWait::Backlog))
            {
                QueueDecision::Start(allocation) => {
                    self.running.push((job, allocation, self.now_ms))
                }
                QueueDecision::Wait(reason) => {
                    reasons.push(reason);
                    self.waiting.push(job);
                }
            }
        }
        reasons
    }

    fn submit(&mut self, jobs: impl IntoIterator<Item = WaitingJob>) -> Vec<QueueWait> {
        self.waiting.extend(jobs);
        self.round()
    }

    fn nodes_of(&self, number: u64) -> Vec<u64> {
        let found = self.running.iter().find(|(job, ..)| job.submission.submitted_us == number);
        found.expect("the job should be running").1.nodes.iter().map(|node| node.0).collect()
    }

    fn finish(&mut self, number: u64) -> Vec<QueueWait> {
        self.running.retain(|(job, ..)| job.submission.submitted_us != number);
        self.round()
    }
}

#[test]
fn a_job_takes_the_fewest_nodes_and_the_smallest_gap() {
    let mut cluster = SimulatedCluster::new(3, 4, GIB);
    assert_eq!(cluster.submit([job(1, 3), job(2, 1), job(3, 6)]), []);
    assert_eq!(cluster.nodes_of(1), [1, 1, 1]);
    assert_eq!(cluster.nodes_of(2), [1]);
    assert_eq!(cluster.nodes_of(3), [2, 2, 2, 2, 3, 3]);
    assert_eq!(cluster.submit([job(4, 3)]), [QueueWait::Cores { needed: 3_000, free: 2_000 }]);
}

#[test]
fn a_job_waits_for_memory_although_cores_are_free() {
    let large = |number| WaitingJob {
        per_rank: RankResources { memory: 3 * GIB, ..ONE_CORE },
        ..job(number, 2)
    };
    let mut cluster = SimulatedCluster::new(1, 8, 8 * GIB);
    assert_eq!(cluster.submit([large(1), large(2)]), [QueueWait::Memory { needed: 6 * GIB }]);
    assert_eq!(cluster.finish(1), []);
}

#[test]
fn a_small_job_passes_a_large_one_only_if_it_cannot_delay_it() {
    let mut cluster = SimulatedCluster::new(2, 4, GIB);
    cluster.submit([WaitingJob { time_limit_ms: 2 * HOUR, ..job(1, 4) }, job(2, 7)]);
    let short = WaitingJob { time_limit_ms: HOUR, ..job(4, 2) };
    let reasons = cluster.submit([job(3, 2), short, job(5, 1)]);
    assert_eq!(reasons[1..], [QueueWait::Behind(CallId(2))]);
    // One ends in time, and the other uses the core that the large job leaves.
    assert_eq!([cluster.nodes_of(4), cluster.nodes_of(5)], [vec![2, 2], vec![2]]);
    cluster.finish(4);
    cluster.finish(1);
    assert_eq!(cluster.nodes_of(2).len(), 7);
}

#[test]
fn another_user_does_not_wait_for_a_whole_sweep() {
    let mut cluster = SimulatedCluster::new(1, 2, GIB);
    cluster.submit((1..=100).map(|number| job(number, 1)));
    let mut late = job(200, 1);
    late.submission.user = "bob".into();
    cluster.submit([late]);
    cluster.finish(1);
    assert_eq!(cluster.nodes_of(200), [1]);
}

#[test]
fn a_job_with_more_ranks_than_cores_waits_for_all_nodes() {
    let mut cluster = SimulatedCluster::new(2, 2, GIB);
    assert_eq!(
        cluster.submit([job(1, 1), job(2, 6)]),
        [QueueWait::Cores { needed: 4_000, free: 3_000 }]
    );
    cluster.finish(1);
    assert_eq!(cluster.nodes_of(2), [1, 1, 1, 2, 2, 2]);
    assert_eq!(cluster.submit([job(3, 1)]), [QueueWait::Cores { needed: 1_000, free: 0 }]);
}

#[test]
fn a_job_that_can_never_fit_blocks_no_other() {
    let mut cluster = SimulatedCluster::new(2, 4, GIB);
    let huge = WaitingJob { per_rank: RankResources { memory: GIB, ..ONE_CORE }, ..job(1, 3) };
    assert_eq!(cluster.submit([huge, job(2, 8)]), [QueueWait::TooLarge]);
}

#[test]
fn hundreds_of_jobs_that_can_never_fit_block_no_other() {
    let mut cluster = SimulatedCluster::new(1, 4, GIB);
    let too_wide = |number| WaitingJob { layout: RankLayout::PerNode(1), ..job(number, 2) };
    cluster.submit((0..300).map(too_wide).chain([job(300, 1)]));
    assert_eq!(cluster.nodes_of(300), [1]);
}

#[test]
fn ranks_do_not_share_cores_because_a_node_is_slow_to_report() {
    let mut cluster = SimulatedCluster::new(1, 4, GIB);
    cluster.waiting.push(job(1, 8));
    let reports = BTreeMap::from([(NodeId(1), cluster.report(NodeId(1)))]);
    assert_eq!(plan(&reports, false)[&CallId(1)], QueueDecision::Wait(QueueWait::TooLarge));
}

#[test]
fn a_job_that_needs_the_memory_of_the_caches_is_not_starved() {
    let mut cluster = SimulatedCluster::new(1, 4, 8 * GIB);
    cluster.submit([job(1, 1)]);
    cluster.waiting = vec![
        WaitingJob { per_rank: RankResources { memory: 8 * GIB, ..ONE_CORE }, ..job(2, 1) },
        job(3, 1),
    ];
    cluster.waiting[1].per_rank.memory = GIB;
    cluster.now_ms = HOUR;
    let mut report = cluster.report(NodeId(1));
    report.free.memory -= GIB;
    let decisions = plan(&BTreeMap::from([(NodeId(1), report)]), true);
    assert_eq!(decisions[&CallId(3)], QueueDecision::Wait(QueueWait::Behind(CallId(2))));
}

#[test]
fn layouts_and_host_lists_are_honoured() {
    let nodes = |job: WaitingJob| {
        let mut cluster = SimulatedCluster::new(3, 4, 4 * GIB);
        cluster.submit([job]);
        cluster.nodes_of(1)
    };
    assert_eq!(nodes(WaitingJob { layout: RankLayout::RoundRobin, ..job(1, 4) }), [1, 2, 3, 1]);
    assert_eq!(nodes(WaitingJob { layout: RankLayout::PerNode(2), ..job(1, 5) }), [1, 1, 2, 2, 3]);
    let hosts = [3, 2].map(|id| AllowedHost { node: NodeId(id), max_ranks: 2 }).to_vec();
    assert_eq!(nodes(WaitingJob { hosts, ..job(1, 4) }), [3, 3, 2, 2]);
    let groups =
        [9, 1].map(|id| RankGroup { home: NodeId(id), ranks: 2, memory: 3 * GIB }).to_vec();
    assert_eq!(nodes(WaitingJob { layout: RankLayout::Groups(groups), ..job(1, 4) }), [2, 1]);
}

/// Runs 1,000 jobs on 16 nodes of 16 cores, with more work arriving than the nodes can do. Returns the share of
/// the cores in use while jobs wait. `time_limit` gets a job's duration and a factor from 1 to 3.
fn utilization(seed: u64, time_limit: impl Fn(u64, u64) -> u64) -> f64 {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = SimulatedCluster::new(16, 16, 64 * GIB);
    let mut durations = BTreeMap::new();
    let mut arrivals = (0..1_000).map(|number| {
        let mut job = job(number, 1 << rng.random_range(0..8));
        let duration = (60_000.0 * 240_f64.powf(rng.random())) as u64;
        job.submission.user = format!("user{}", rng.random_range(0..4));
        job.per_rank.memory = (GIB / 2) << rng.random_range(0..4);
        job.time_limit_ms = time_limit(duration, rng.random_range(1..=3));
        (job, duration)
    });
    let mut core_ms = 0;
    loop {
        while cluster.waiting.len() < 40 {
            let Some((job, duration)) = arrivals.next() else {
                return core_ms as f64 / (cluster.now_ms * 256) as f64;
            };
            durations.insert(job.submission.job, duration);
            cluster.waiting.push(job);
        }
        cluster.round();
        let end =
            |(job, _, start_ms): &(WaitingJob, _, u64)| start_ms + durations[&job.submission.job];
        let next_ms = cluster.running.iter().map(end).min().expect("some job should be running");
        let cores: u64 = cluster.running.iter().map(|(job, ..)| u64::from(job.ranks)).sum();
        core_ms += cores * (next_ms - cluster.now_ms);
        cluster.now_ms = next_ms;
        cluster.running.retain(|running| end(running) > next_ms);
    }
}

#[test]
fn mixed_jobs_keep_most_cores_in_use() {
    for seed in 0..3 {
        let with_limits = utilization(seed, |duration, factor| duration * factor);
        let without = utilization(seed, |_, _| DAY);
        println!(
            "seed {seed}: {with_limits:.3} of the cores with time limits, {without:.3} without"
        );
        assert!(with_limits >= 0.85 && without >= 0.7);
    }
}
