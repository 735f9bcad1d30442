//! Tracks whether this node has received all its replicas, so that an orchestrator may stop the
//! next node.
//!
//! Once it has, the node stays ready until its session ends or it is drained. Otherwise, the loss
//! of one node would give all others new replicas to copy, and take them out of service at once.

use std::time::Duration;

use anyhow::Context;
use faasm_consensus::membership::identity::replace_atomically;
use faasm_util::backoff::Backoff;

use super::Redundancy;
use super::report::{Deficit, RedundancyReport};
use super::survey::{RedundancySetup, SurveyScope};

/// The shortest and the longest pause between two surveys.
const SURVEY_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(250));
/// The pause while the node is ready, but a part of its data cannot be reached.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Exists from a node's first start until it has seen the whole cluster in sync.
const NEW_MEMBER_FILE: &str = "new-member";

pub(super) fn record_first_start(node: &RedundancySetup) -> anyhow::Result<()> {
    if node.incarnation.0 > 1 {
        return Ok(());
    }
    let path = node.data_dir.join(NEW_MEMBER_FILE);
    replace_atomically(&node.data_dir, &path, b"")
        .with_context(|| format!("failed to create {}", path.display()))
}

/// The result of the last survey of this node.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The session in which it was taken.
    session: Option<u64>,
    pending: Vec<String>,
}

impl Redundancy {
    /// Describes what this node has yet to catch up on.
    pub fn pending_on_this_node(&self) -> Vec<String> {
        let (catch_up, session) = (self.catch_up.lock(), self.live_session());
        match session {
            None => vec![Deficit::NoQuorum(self.node.me).to_string()],
            Some(_) if self.expects_no_replicas() => Vec::new(),
            Some(_) if session == catch_up.session => catch_up.pending.clone(),
            Some(_) => vec![format!("{} is checking its replicas", self.node.me)],
        }
    }

    /// Runs until it is dropped.
    pub async fn track_catch_up(self) {
        let mut members = self.node.consensus.watch_membership();
        let mut backoff = Backoff::new(SURVEY_INTERVAL.0, SURVEY_INTERVAL.1);
        let mut completed_in = None;
        // A new member may replace one whose replicas are now assigned to other nodes too.
        let marker = self.node.data_dir.join(NEW_MEMBER_FILE);
        let mut is_new = marker.exists();
        loop {
            let session = self.live_session();
            let pause = if self.expects_no_replicas() {
                (completed_in, *self.catch_up.lock()) = (None, CatchUp::default());
                SURVEY_INTERVAL.1
            } else if session.is_none() {
                backoff.reset();
                SURVEY_INTERVAL.0
            } else if session == completed_in {
                SURVEY_INTERVAL.1
            } else {
                let scope = if is_new { SurveyScope::Cluster } else { SurveyScope::ThisNode };
                let report = RedundancyReport::assess(self.node.survey(scope).await);
                // An outage of the bucket must not keep a restarted node out of service.
                let pending = if is_new { report.unconfirmed() } else { report.pending() };
                if report.deficits.iter().all(|deficit| matches!(deficit, Deficit::Down(_))) {
                    completed_in = session;
                    if std::mem::take(&mut is_new)
                        && let Err(error) = std::fs::remove_file(&marker)
                    {
                        tracing::warn!(%error, "failed to remove {}", marker.display());
                    }
                }
                let is_outage = pending.is_empty() && completed_in != session;
                *self.catch_up.lock() = CatchUp { session, pending };
                if is_outage { OUTAGE_INTERVAL } else { backoff.next_delay() }
            };
            // The channel stays open as long as the handle of consensus exists.
            let _changed = tokio::time::timeout(pause, members.changed()).await;
        }
    }

    fn live_session(&self) -> Option<u64> {
        self.node.consensus.session().filter(|_| self.node.consensus.session_is_live())
    }

    fn expects_no_replicas(&self) -> bool {
        let (members, me) = (self.node.consensus.membership(), self.node.me);
        members.is_worker(me) || members.get(me).is_some_and(|member| member.draining)
    }
}
