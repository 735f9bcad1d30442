//! Metrics by schedule. Each node counts the scheduled calls that it coordinates. One node also
//! reports the stored state of all schedules, which unlike a counter survives restarts.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use faasm_telemetry::call_counts::{RESULTS, result_index};
use faasm_telemetry::series::{Exposition, MAX_NAMED_SERIES, SeriesTable, labels};
use faasm_util::clock;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::Records;
use super::schedules::{self, ScheduleSummary};

pub const RUNS: &str = "faasm_schedule_runs_total";
pub const LAST_RUN_FAILED: &str = "faasm_schedule_last_run_failed";
pub const LAST_RUN_TIME: &str = "faasm_schedule_last_run_timestamp_seconds";
pub const NEXT_RUN_TIME: &str = "faasm_schedule_next_run_timestamp_seconds";

/// How long a scrape waits for the list of schedules before it uses the previous one. Metrics are
/// most needed when the shards do not respond.
const LISTING_WAIT: Duration = Duration::from_millis(300);

pub(super) struct ScheduleMetrics {
    runs: Mutex<SeriesTable<[u64; RESULTS.len()]>>,
    /// The latest listing, if this node reports the state of schedules.
    schedules: Mutex<Vec<ScheduleSummary>>,
    /// Allows one listing at a time.
    listing: Arc<Semaphore>,
}

impl Default for ScheduleMetrics {
    fn default() -> Self {
        let listing = Arc::new(Semaphore::new(1));
        Self { runs: Mutex::default(), schedules: Mutex::default(), listing }
    }
}

impl ScheduleMetrics {
    /// `code` is the call's return value, or a negative error code.
    pub fn count_run(&self, user: &str, schedule: &str, code: i32) {
        let key = (user.to_owned(), schedule.to_owned());
        self.runs.lock().total(key, clock::now())[result_index(code)] += 1;
    }

    fn render(&self, out: &mut Exposition) {
        let help = "Scheduled calls that this node coordinated, by schedule and result";
        out.describe(RUNS, "counter", help);
        for (labels, counts) in self.runs.lock().labelled("schedule") {
            for (result, count) in RESULTS.iter().zip(counts) {
                out.sample(RUNS, format_args!("{labels},result=\"{result}\""), count);
            }
        }
        let schedules = self.schedules.lock();
        let mut gauge = |name, help, value: fn(&ScheduleSummary) -> Option<u64>| {
            out.describe(name, "gauge", help);
            for (schedule, value) in schedules.iter().filter_map(|it| Some((it, value(it)?))) {
                out.sample(name, labels(&schedule.user, "schedule", &schedule.name), value);
            }
        };
        gauge(
            LAST_RUN_FAILED,
            "1 if the schedule's last call did not succeed (leader only)",
            |it| it.last_run.as_ref().map(|run| u64::from(run.result.code != 0)),
        );
        gauge(LAST_RUN_TIME, "When the schedule's last call completed (leader only)", |it| {
            it.last_run.as_ref().map(|run| run.ended_ms / 1000)
        });
        gauge(NEXT_RUN_TIME, "When the schedule is due, unless it is paused (leader only)", |it| {
            it.next_ms.map(|ms| ms / 1000)
        });
    }
}

impl Records {
    /// Renders the metrics by schedule. Only the Raft leader `reports_state`.
    pub async fn render_schedule_metrics(
        self: &Arc<Self>,
        reports_state: bool,
        out: &mut Exposition,
    ) {
        let metrics = &self.schedule_metrics;
        let needs_listing = reports_state || !metrics.runs.lock().is_empty();
        if needs_listing && let Ok(permit) = metrics.listing.clone().try_acquire_owned() {
            let (records, (done, listed)) = (self.clone(), oneshot::channel::<()>());
            self.calls.node.spawn(async move {
                records.list_for_metrics().await;
                drop((permit, done));
            });
            let _stale_if_late = tokio::time::timeout(LISTING_WAIT, listed).await;
        }
        if !reports_state {
            metrics.schedules.lock().clear();
        }
        metrics.render(out);
    }

    async fn list_for_metrics(&self) {
        let page = match schedules::list(self, None, None, MAX_NAMED_SERIES as u32).await {
            Ok(page) => page,
            Err(error) => return tracing::debug!(%error, "failed to list schedules for metrics"),
        };
        let names: HashSet<_> = page.schedules.iter().map(|it| (&it.user, &it.name)).collect();
        let metrics = &self.schedule_metrics;
        let is_partial = page.next.is_some();
        metrics
            .runs
            .lock()
            .prune(clock::now(), |(user, name)| is_partial || names.contains(&(user, name)));
        *metrics.schedules.lock() = page.schedules;
    }
}
