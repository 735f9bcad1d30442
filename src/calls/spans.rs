//! The spans of calls on this node, for the monitor.

use super::Calls;
use super::completion::CallEnd;
use super::live::LiveCall;
use super::role::CallRole;
use crate::monitor::{CallSpan, LivingCalls, SpanRole};
use crate::wire::calls::{CallPhase, CallTimes};
use crate::wire::monitor::SpanQuery;
use crate::wire::mpi::RankSeat;

pub(super) fn ended(live: &LiveCall, end: &CallEnd) -> CallSpan {
    let sent = end.rank.as_ref().map_or(&[][..], |rank| &rank.sent);
    let span = span_of(live, |seat| SpanRole::rank(seat, sent, None));
    CallSpan { result: Some(end.result.clone()), times: end.times, ..span }
}

impl LivingCalls for Calls {
    fn spans(&self, query: &SpanQuery) -> Vec<CallSpan> {
        let fits = |live: &LiveCall| {
            query.fits(live.spec.call, live.spec.tree.root, live.spec.role.job().is_some())
                && live.phase() != CallPhase::Done
        };
        let living: Vec<_> =
            self.read(|tree| tree.hosted().filter(|live| fits(live)).cloned().collect());
        let spans = living.iter().map(|live| {
            span_of(live, |seat| match live.rank.get() {
                Some(rank) => SpanRole::rank(seat, &rank.sent(), rank.waits_in()),
                None => SpanRole::rank(seat, &[], None),
            })
        });
        spans.collect()
    }
}

fn span_of(live: &LiveCall, rank: impl FnOnce(&RankSeat) -> SpanRole) -> CallSpan {
    let spec = &live.spec;
    let started_us = live.control.started_us();
    CallSpan {
        call: spec.call,
        root: spec.tree.root,
        parent: spec.parent(),
        depth: spec.tree.depth,
        trace: spec.tree.trace,
        caller_span: spec.tree.caller_span,
        attempt: live.attempt,
        key: spec.key.clone(),
        entry: spec.start,
        role: match &spec.role {
            CallRole::Plain => SpanRole::Plain,
            CallRole::Job(run) => SpanRole::Job(run.record().ranks),
            CallRole::Rank(seat, _) => rank(seat),
        },
        times: CallTimes { accepted_us: live.accepted_us, started_us, ended_us: 0 },
        result: None,
    }
}
