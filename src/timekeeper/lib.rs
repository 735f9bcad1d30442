//! Decides what time it is when the system clock cannot be trusted.
//!
//! The ancestor is NTP. As with its step-out threshold, a step of the system clock is ignored until
//! it has persisted, and the node is in *holdover* meanwhile: it counts on from its earlier time
//! with the boot clock. As in its selection algorithm, a clock that is far from the majority is
//! outvoted. Unlike NTP, the timekeeper corrects only errors above
//! [`TOLERANCE_MS`](faasm_util::clock::TOLERANCE_MS), and only for this process.
//!
//! Why a wrong clock does no harm:
//! - Every reading of [`faasm_util::clock`] is checked against the boot clock, so no timestamp or
//!   decision uses a step, even before the timekeeper has noticed it.
//! - After a start, nothing is due and nothing expires until the peers have confirmed the time.
//! - Some leaps cannot be checked, such as the downtime of all machines. Overdue work then runs at
//!   once, but for a day the leap does not count towards the retention of older data.
//!
//! Components read the results through [`faasm_net::NodeClock`].
//!
//! | File | Responsibility |
//! |---|---|
//! | `estimate` | The pure core: steps, the node's vote and its time |
//! | `survey` | What the peers' answers establish |
//! | `leaps` | Time that the node has not seen pass |
//! | `problem`, [`metrics`] | What the operator sees |
//! | `saved` | The file that carries the estimate across restarts |

mod estimate;
mod leaps;
pub mod metrics;
mod problem;
mod saved;
mod survey;

use std::mem::discriminant;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use faasm_net::{ClockStatus, Net};
use faasm_types::id::NodeId;
use faasm_util::{boot_clock, clock};
use futures_util::future::join_all;
use tokio::task::JoinHandle;

use self::estimate::{ClockReading, TimeEstimate};
use self::problem::ClockProblem;
use self::saved::ClockFiles;
use self::survey::{ClockSurvey, PeerAnswer};

/// The interval between checks of the system clock.
const TICK: Duration = Duration::from_millis(250);
/// The interval between surveys of the peers while the clock is in order, and while it is not.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
const URGENT_SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// After a reboot, the saved time is at most this much older than the shutdown.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// A reading of both clocks is repeated if the thread was descheduled for longer than this.
const MAX_READING_MS: i64 = 10;

/// Keeps the time of one node.
pub struct Timekeeper {
    net: Net,
    files: ClockFiles,
    estimate: TimeEstimate,
    /// The problem that was logged last.
    problem: Option<ClockProblem>,
    saved: TimeEstimate,
    next_save: Instant,
    /// The disk access that was started last, which returns whether the operator has accepted the
    /// system clock. A stalled disk must not stall the timekeeper.
    disk_access: Option<JoinHandle<bool>>,
}

impl Timekeeper {
    /// Establishes the time from the data directory `dir`. Call this before any component starts.
    /// If no time was saved there, the files in `log_dir` show when the node last ran.
    pub fn start(net: Net, dir: PathBuf, log_dir: &Path) -> Self {
        let files = ClockFiles::new(dir);
        let mut estimate = files.load(log_dir, read_clocks());
        if net.peers().borrow().is_empty() {
            estimate.on_survey(&ClockSurvey { peers: Vec::new(), has_quorum: false });
        }
        files.save(&estimate);
        let mut timekeeper = Self {
            net,
            files,
            saved: estimate.clone(),
            estimate,
            problem: None,
            next_save: Instant::now() + SAVE_INTERVAL,
            disk_access: None,
        };
        timekeeper.publish();
        timekeeper
    }

    /// Runs on the control runtime until the future is dropped. `has_quorum` tells whether this node
    /// is part of a working cluster. Only the peers that satisfy `may_vote` are asked.
    pub async fn run(
        mut self,
        has_quorum: impl Fn() -> bool,
        may_vote: impl Fn(NodeId) -> bool + Sync,
    ) {
        let mut peers = self.net.peers();
        let mut surveyed_at = Instant::now();
        loop {
            let have_peers_changed =
                matches!(tokio::time::timeout(TICK, peers.changed()).await, Ok(Ok(())));
            self.estimate.on_reading(read_clocks());
            self.access_disk().await;
            self.publish();
            let interval = match self.problem {
                Some(_) => URGENT_SURVEY_INTERVAL,
                None if self.estimate.report().is_confirmed => SURVEY_INTERVAL,
                None => Duration::ZERO,
            };
            if have_peers_changed || surveyed_at.elapsed() >= interval {
                let peers = ask_peers(&self.net, &may_vote).await;
                surveyed_at = Instant::now();
                self.estimate.on_reading(read_clocks());
                self.estimate.on_survey(&ClockSurvey { peers, has_quorum: has_quorum() });
                self.publish();
            }
        }
    }

    fn publish(&mut self) {
        let report = self.estimate.report();
        let problem = self.estimate.problem();
        let expiry = self.estimate.expiry_time();
        clock::set_reference(report.time_offset_ms, self.estimate.system_error_ms() == 0);
        self.net.clock().publish(ClockStatus {
            report,
            unverified_ms: expiry.unverified_ms,
            verified_since_ms: expiry.verified_since_ms,
            problem: problem.map(|problem| problem.to_string()),
        });
        metrics::update(&self.estimate);
        if problem.as_ref().map(discriminant) != self.problem.as_ref().map(discriminant) {
            match problem {
                Some(problem) => tracing::warn!("{problem}"),
                None => tracing::info!("the system clock is trusted again"),
            }
        }
        self.problem = problem;
    }

    /// Applies the result of the previous access and starts the next, unless it is still running.
    async fn access_disk(&mut self) {
        if let Some(access) = self.disk_access.take_if(|access| access.is_finished())
            && let Ok(true) = access.await
        {
            tracing::info!("the operator has accepted this node's system clock");
            self.estimate.accept_system_clock();
        }
        if self.disk_access.is_some() {
            return;
        }
        let must_save = self.estimate.differs_from(&self.saved) || Instant::now() >= self.next_save;
        let unsaved = must_save.then(|| {
            self.saved = self.estimate.clone();
            self.next_save = Instant::now() + SAVE_INTERVAL;
            self.estimate.clone()
        });
        let files = self.files.clone();
        self.disk_access = Some(self.net.runtime().spawn_blocking(move || {
            if let Some(estimate) = unsaved {
                files.save(&estimate);
            }
            files.take_acceptance()
        }));
    }
}

async fn ask_peers(net: &Net, may_vote: &impl Fn(NodeId) -> bool) -> Vec<PeerAnswer> {
    let peers = net.peers().borrow().clone();
    let answers =
        peers.iter().filter(|(node, _)| may_vote(**node)).map(|(node, status)| async move {
            if status.up.is_none() {
                return PeerAnswer::Down;
            }
            match net.peer_clock(*node).await {
                Ok(Some(report)) => PeerAnswer::Report(report),
                Ok(None) => PeerAnswer::OldRelease,
                Err(error) => {
                    tracing::debug!(%node, %error, "failed to read a peer's clock");
                    PeerAnswer::Silent
                }
            }
        });
    join_all(Vec::from_iter(answers)).await
}

fn read_clocks() -> ClockReading {
    loop {
        let boot_ms = boot_clock::now_ms();
        let system_ms = clock::system_ms();
        if boot_clock::now_ms() - boot_ms <= MAX_READING_MS {
            return ClockReading { boot_ms, system_ms };
        }
    }
}
