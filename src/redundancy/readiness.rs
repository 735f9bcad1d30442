//! Tracks whether this node has received all its replicas, so that an orchestrator may stop the
//! next node.
//!
//! Once it has, the node stays ready until its session ends or it is drained. Otherwise, the loss
//! of one node would give all others new replicas to copy, and take them out of service at once.

use std::time::Duration;

use super::Redundancy;
use super::report::{Deficit, RedundancyReport};
use super::survey::SurveyScope;
use crate::backoff::Backoff;

/// The shortest and the longest pause between two surveys.
const SURVEY_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(250));
/// The pause while the node is ready, but a part of its data cannot be reached.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);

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
            Some(_) if self.is_draining() => Vec::new(),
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
        let is_new = self.node.incarnation.0 <= 1;
        let mut scope = if is_new { SurveyScope::Cluster } else { SurveyScope::ThisNode };
        loop {
            let session = self.live_session();
            let pause = if self.is_draining() {
                (completed_in, *self.catch_up.lock()) = (None, CatchUp::default());
                SURVEY_INTERVAL.1
            } else if session.is_none() {
                backoff.reset();
                SURVEY_INTERVAL.0
            } else if session == completed_in {
                SURVEY_INTERVAL.1
            } else {
                let report = RedundancyReport::assess(self.node.survey(scope).await);
                let pending = report.pending();
                if report.deficits.iter().all(|deficit| matches!(deficit, Deficit::Down(_))) {
                    (completed_in, scope) = (session, SurveyScope::ThisNode);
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

    fn is_draining(&self) -> bool {
        self.node.consensus.membership().get(self.node.me).is_some_and(|member| member.draining)
    }
}
