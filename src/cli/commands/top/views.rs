//! The cluster-wide views.

use std::collections::BTreeMap;

use faasm_api::calls::{FunctionsView, SummaryView};
use faasm_api::monitor::{ClusterUsageView, NodeUsageView, SpansView};
use faasm_api::values::{LocksView, ShardsView};
use faasm_types::id::CallId;
use faasm_util::plural::counted;

use super::call;
use super::frame::LineStyle::{Active, Failed, Heading, Plain};
use super::frame::{FrameRow, TopFrame, span_end, span_status, status};
use crate::client::{CallQuery, ClusterClient};
use crate::exit::CliResult;
use crate::out::table::{micros, or_dash, size};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopView {
    Overview,
    Jobs,
    Functions,
    State,
    Locks,
    Call(CallId),
    Log(CallId),
}

/// The views that the keys 1 to 5 select, with their titles.
pub const TABS: [(TopView, &str); 5] = [
    (TopView::Overview, "Nodes and calls"),
    (TopView::Jobs, "Jobs"),
    (TopView::Functions, "Functions"),
    (TopView::State, "State"),
    (TopView::Locks, "Locks"),
];

impl TopView {
    /// Queries the cluster and renders the view for `width` columns.
    pub fn load(self, client: &ClusterClient, width: usize) -> CliResult<TopFrame> {
        let mut frame = TopFrame::default();
        match self {
            Self::Overview => overview(&mut frame, client)?,
            Self::Jobs => jobs(&mut frame, &client.jobs(100)?),
            Self::Functions => functions(&mut frame, &client.functions(None)?),
            Self::State => shards(&mut frame, &client.shards()?),
            Self::Locks => locks(&mut frame, &client.locks(None)?),
            Self::Call(id) => call::tree(&mut frame, client, id, width)?,
            Self::Log(id) => call::log(&mut frame, client, id)?,
        }
        Ok(frame)
    }
}

fn overview(frame: &mut TopFrame, client: &ClusterClient) -> CliResult<()> {
    let view: ClusterUsageView = client.node_usage()?;
    let up = view.nodes.iter().filter(|node| node.usage.is_some()).count();
    let title = format!("{}: {up} of {} up", view.cluster, counted(view.nodes.len(), "node"));
    frame.line(Heading, &title);
    frame.line(Plain, "");
    let headings =
        ["NODE", "STATE", "CPU", "CORES", "MEMORY", "DISK", "ACTIVE", "QUEUED", "CALLS/S"];
    frame.table(headings, view.nodes.iter().map(node_row), "No nodes are known yet.");
    let newest = |phases: &[&str], limit| {
        client.calls(CallQuery { phases, limit: Some(limit), ..CallQuery::default() })
    };
    let mut active = newest(&["queued", "running"], 100)?;
    // That list names each call's coordinator, which may differ from the node that runs it.
    for placed in client.calls(CallQuery::default())?.calls {
        if let Some(call) = active.calls.iter_mut().find(|call| call.call == placed.call) {
            (call.node, call.phase, call.note) = (placed.node, placed.phase, placed.note);
        }
    }
    let completed = newest(&["done"], 30)?;
    let rows = active.calls.iter().chain(&completed.calls).map(|call| call_row(call, view.now_us));
    frame.table(["FUNCTION", "STATUS", "NODE", "AGE", "CALL"], rows, "No recent calls.");
    Ok(())
}

fn node_row(node: &NodeUsageView) -> FrameRow<'_, 9> {
    let usage = node.usage.as_ref();
    let (state, style) = match usage {
        None => ("down", Failed),
        Some(_) if node.member.draining => ("draining", Plain),
        Some(_) if node.member.leader => ("leader", Plain),
        Some(_) => ("up", Plain),
    };
    let share = |used: u64, all: u64| format!("{}% of {}", used * 100 / all.max(1), size(all));
    let cells = [
        node.member.node.clone(),
        state.to_owned(),
        or_dash(usage.and_then(|usage| usage.cpu_percent.last()).map(|cpu| format!("{cpu}%"))),
        or_dash(node.resources.as_ref().map(|it| format!("{}/{}", it.cores_used, it.cores))),
        or_dash(usage.map(|usage| share(usage.memory_used, usage.memory_total))),
        or_dash(usage.map(|usage| share(usage.disk_used, usage.disk_total))),
        or_dash(usage.map(|usage| usage.live)),
        or_dash(usage.map(|usage| usage.queued)),
        or_dash(usage.and_then(|usage| usage.calls_per_s.last())),
    ];
    (cells, style, "")
}

fn call_row(call: &SummaryView, now_us: u64) -> FrameRow<'_, 5> {
    let result = call.result.and_then(|result| u8::try_from(result).ok());
    let (status, style) =
        status(call.wait_reason().unwrap_or(&call.phase), result, call.error.as_deref());
    let age = micros(now_us.saturating_sub(call.since_us));
    ([call.function.clone(), status, call.node.clone(), age, call.call.clone()], style, &call.call)
}

fn jobs(frame: &mut TopFrame, view: &SpansView) {
    let rows = view.spans.iter().map(|job| {
        let (status, style) = span_status(job);
        let time = micros(span_end(job, view.now_us) - job.times.accepted_us);
        let cells = [job.function.clone(), status, or_dash(job.ranks), time, job.call.clone()];
        (cells, style, job.call.as_str())
    });
    frame.table(["PROGRAM", "STATUS", "RANKS", "TIME", "JOB"], rows, "No recent MPI jobs.");
}

fn functions(frame: &mut TopFrame, view: &FunctionsView) {
    let rows = view.functions.iter().map(|function| {
        let cells = [
            function.function.clone(),
            function.version_number.to_string(),
            size(function.size),
            size(function.limits.memory),
            function.policy.clone(),
        ];
        (cells, Plain, "")
    });
    frame.table(["FUNCTION", "VERSION", "SIZE", "MEMORY", "POLICY"], rows, "No functions.");
}

/// Shards that are on the same nodes share a row.
fn shards(frame: &mut TopFrame, view: &ShardsView) {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for shard in &view.shards {
        let mut in_sync = shard.in_sync.clone();
        in_sync.sort();
        let missing = shard.targets.iter().filter(|node| !in_sync.contains(node)).count();
        let group = groups.entry((shard.owner.clone(), in_sync.join(","), missing));
        group.or_default().push(shard.shard.to_string());
    }
    let rows = groups.into_iter().map(|((owner, in_sync, missing), shards)| {
        let count = shards.len().to_string();
        let style = if missing > 0 { Failed } else { Plain };
        ([owner, in_sync, missing.to_string(), count, shards.join(",")], style, "")
    });
    frame.table(["OWNER", "IN SYNC", "MISSING", "COUNT", "SHARDS"], rows, "No shards yet.");
}

fn locks(frame: &mut TopFrame, view: &LocksView) {
    let mut rows = Vec::new();
    for lock in &view.locks {
        let value = format!("{}/{}", lock.user, lock.key);
        for holder in &lock.holders {
            let state = format!("held ({})", lock.mode);
            let cells = [value.clone(), state, holder.node.clone(), holder.call.clone()];
            rows.push((cells, Plain, holder.call.as_str()));
        }
        for waiter in &lock.waiters {
            let state = format!("└ waiting ({})", waiter.mode);
            let cells = [String::new(), state, waiter.node.clone(), waiter.call.clone()];
            rows.push((cells, Active, waiter.call.as_str()));
        }
    }
    frame.table(["LOCK", "STATE", "NODE", "CALL"], rows, "No global lock is held.");
}
