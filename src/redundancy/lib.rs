//! Decides whether the cluster can lose a node: whether every [`Store`] has all its replicas.
//!
//! `faasm upgrade wait`, draining, `/readyz`, the metrics and the web UI all use the one decision
//! in [`RedundancyReport::assess`]. A survey starts with a read barrier, so it covers everything
//! that was acknowledged before it, and then asks the nodes what they have. Whatever it cannot
//! confirm counts as missing.
//!
//! | File | Responsibility |
//! |---|---|
//! | `store` | The list of stores |
//! | `survey` | Collects the facts from the stores |
//! | `shards` | Counts the missing replicas of shards (pure) |
//! | `report` | The decision (pure) |
//! | `tolerance` | Which losses the cluster would survive now (pure) |
//! | `readiness` | Whether this node has caught up since it started |
//! | `metrics` | The metrics |

mod metrics;
mod readiness;
mod report;
mod shards;
mod store;
mod survey;
mod tolerance;

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_consensus::placement::table::PlacementTable;
use faasm_types::id::NodeId;
use faasm_util::plural::counted;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use self::readiness::CatchUp;
pub use self::report::{Deficit, RedundancyReport};
pub use self::shards::{ShardFindings, ShardInspector};
pub use self::store::Store;
pub use self::survey::RedundancySetup;
use self::survey::SurveyScope;
pub use self::tolerance::LossTolerance;

/// How long a report is reused for monitoring, which bounds the load that clients can cause.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// The age up to which a report stands in for a slow survey. Longer than the usual scrape interval.
const MAX_REPORT_AGE: Duration = Duration::from_secs(90);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The last report for monitoring.
#[derive(Clone)]
struct RecentReport {
    started: Instant,
    completed: Instant,
    /// The table at the start of the survey. A change of it must show at once.
    placement: Arc<PlacementTable>,
    report: Arc<RedundancyReport>,
}

/// The handle. Cheap to clone.
#[derive(Clone)]
pub struct Redundancy {
    node: Arc<RedundancySetup>,
    catch_up: Arc<Mutex<CatchUp>>,
    recent: watch::Sender<Option<RecentReport>>,
    refreshing: Arc<Semaphore>,
}

impl Redundancy {
    /// The node does not become ready until [`Self::track_catch_up`] is polled.
    pub fn new(setup: RedundancySetup) -> anyhow::Result<Self> {
        readiness::record_first_start(&setup)?;
        Ok(Self {
            node: Arc::new(setup),
            catch_up: Arc::default(),
            recent: watch::Sender::new(None),
            refreshing: Arc::new(Semaphore::new(1)),
        })
    }

    /// Surveys all nodes now. This takes a few seconds if one of them does not respond.
    pub async fn report(&self) -> RedundancyReport {
        let started = Instant::now();
        let placement = self.node.consensus.placement();
        let report = RedundancyReport::assess(self.node.survey(SurveyScope::Cluster).await);
        // Monitoring must not contradict a wait that has just returned with this report.
        self.recent.send_modify(|recent| {
            if recent.as_ref().is_none_or(|recent| recent.started <= started) {
                let report = Arc::new(report.clone());
                *recent =
                    Some(RecentReport { started, completed: Instant::now(), placement, report });
            }
        });
        report
    }

    /// Returns a report for monitoring. If a survey takes longer than `timeout`, it continues in
    /// the background, and the previous report is returned, unless it is too old.
    pub async fn recent_report(&self, timeout: Duration) -> Option<Arc<RedundancyReport>> {
        let mut recent = self.recent.subscribe();
        let placement = self.node.consensus.placement();
        let is_stale = recent.borrow_and_update().as_ref().is_none_or(|recent| {
            recent.completed.elapsed() >= REUSE_TIME || recent.placement != placement
        });
        if is_stale {
            if let Ok(permit) = self.refreshing.clone().try_acquire_owned() {
                let this = self.clone();
                self.node.net.runtime().spawn(async move {
                    this.report().await;
                    drop(permit);
                });
            }
            let _refreshed = tokio::time::timeout(timeout, recent.changed()).await;
        }
        let RecentReport { completed, report, .. } = recent.borrow().clone()?;
        (completed.elapsed() < MAX_REPORT_AGE).then_some(report)
    }

    /// Waits until the other nodes have everything that they can get, and returns why `node` may
    /// still have the only replica of some data at the deadline.
    pub async fn wait_until_removable(&self, node: NodeId, deadline: Instant) -> Vec<String> {
        let consensus = &self.node.consensus;
        loop {
            let report = self.report().await;
            let is_up = consensus.session_of(node).is_some();
            let mut obstacles = report.obstacles_to_removal(is_up);
            let shards = consensus.shards().in_sync_count(node);
            if is_up && shards > 0 {
                obstacles.push(format!("{node} is handing over {}", counted(shards, "shard")));
            }
            if obstacles.is_empty() {
                return obstacles;
            }
            if Instant::now() >= deadline {
                obstacles.extend(report.describe(|deficit| matches!(deficit, Deficit::Down(_))));
                return obstacles;
            }
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
    }
}
