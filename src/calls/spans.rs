//! The spans of calls on this node, for the monitor.

use super::Calls;
use super::completion::CallEnd;
use super::live::LiveCall;
use super::spec::CallRole;
use crate::clock::now_us;
use crate::monitor::{CallSpan, LivingCalls, SpanRole};
use crate::wire::calls::{CallPhase, CallTimes};
use crate::wire::monitor::SpanQuery;
use crate::wire::mpi::RankSeat;

impl Calls {
    /// Records the span of a call that ended here.
    pub(super) fn record_span(&self, live: &LiveCall, ended: &CallEnd) {
        let Some(spans) = &self.inner.ports.spans else { return };
        let sent = ended.rank.as_ref().map_or(&[][..], |rank| &rank.sent);
        let mut span = span_of(live, |seat| SpanRole::rank(seat, sent, None));
        span.result = Some(ended.result.clone());
        span.times = ended.times;
        if span.times.started_us == 0 {
            // It has waited until now.
            span.times.ended_us = now_us();
        }
        spans.record(span);
    }
}

impl LivingCalls for Calls {
    fn spans(&self, query: &SpanQuery) -> Vec<CallSpan> {
        let rank = |seat: &RankSeat| match &self.inner.ports.ranks {
            None => SpanRole::rank(seat, &[], None),
            Some(space) => SpanRole::rank(
                seat,
                &space.sent(seat.world, seat.epoch, seat.rank),
                space.waits_in(seat.world, seat.epoch, seat.rank),
            ),
        };
        let fitting = self.living_where(|live| {
            query.fits(live.spec.call, live.spec.tree.root, live.spec.role.job().is_some())
        });
        let living = fitting.iter().filter(|live| live.phase() != CallPhase::Done);
        living.map(|live| span_of(live, rank)).collect()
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
        key: spec.function.key.clone(),
        entry: spec.start,
        role: match &spec.role {
            CallRole::Plain => SpanRole::Plain,
            CallRole::Job(run) => SpanRole::Job(run.gang.ranks),
            CallRole::Rank(seat, _) => rank(seat),
        },
        times: CallTimes { accepted_us: live.accepted_us, started_us, ended_us: 0 },
        result: None,
    }
}
