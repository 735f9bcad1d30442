//! The spans of calls on this node, for the monitor.

use faasm_monitor::{ActiveSpanSource, CallSpan, SpanRole};
use faasm_wire::calls::{CallPhase, CallTimes};
use faasm_wire::monitor::SpanQuery;
use faasm_wire::mpi::RankAssignment;

use super::Calls;
use super::completion::CallOutcome;
use super::live::LiveCall;
use super::role::CallRole;

pub(super) fn finished_span(live: &LiveCall, outcome: &CallOutcome) -> CallSpan {
    let sent = outcome.rank.as_ref().map_or(&[][..], |rank| &rank.sent);
    let span = span_of(live, |assignment| SpanRole::rank(assignment, sent, None));
    CallSpan { result: Some(outcome.result.clone()), times: outcome.times, ..span }
}

impl ActiveSpanSource for Calls {
    fn spans(&self, query: &SpanQuery) -> Vec<CallSpan> {
        let is_match = |live: &LiveCall| {
            query.matches(live.spec.call, live.spec.tree.root, live.spec.role.job().is_some())
                && live.phase() != CallPhase::Done
        };
        let calls: Vec<_> =
            self.read(|tree| tree.hosted().filter(|live| is_match(live)).cloned().collect());
        let spans = calls.iter().map(|live| {
            span_of(live, |assignment| match live.rank.get() {
                Some(rank) => SpanRole::rank(assignment, &rank.sent_traffic(), rank.blocked_in()),
                None => SpanRole::rank(assignment, &[], None),
            })
        });
        spans.collect()
    }
}

fn span_of(live: &LiveCall, rank: impl FnOnce(&RankAssignment) -> SpanRole) -> CallSpan {
    let spec = &live.spec;
    let started_us = live.control.started_us();
    CallSpan {
        call: spec.call,
        root: spec.tree.root,
        // The span above the child of an actor is `caller_span`, that of a message.
        parent: spec.parent().filter(|_| *spec.ancestors != [spec.tree.root]),
        depth: spec.tree.depth,
        trace: spec.tree.trace,
        caller_span: spec.tree.caller_span,
        attempt: live.attempt,
        key: spec.key.clone(),
        entry: spec.start,
        role: match &spec.role {
            CallRole::Plain => SpanRole::Plain,
            CallRole::Message(message) => SpanRole::Message(message.target.key.clone()),
            CallRole::Activation(activation) => {
                SpanRole::Activation(activation.actor().key.clone())
            }
            CallRole::Job(run) => SpanRole::Job(run.record().ranks),
            CallRole::Rank(assignment, _) => rank(assignment),
            CallRole::Endpoint(request, _) => {
                let status = live.endpoint.get().and_then(|endpoint| endpoint.status());
                SpanRole::Endpoint(Box::new(request.summary(status)))
            }
        },
        times: CallTimes { accepted_us: live.accepted_us, started_us, ended_us: 0 },
        result: None,
    }
}
