//! Selects the spans that match a query, and merges the results of several nodes.

use std::collections::BTreeMap;

use faasm_types::id::NodeId;
use faasm_wire::MAX_ARCHIVE_BYTES;
use faasm_wire::calls::CallTimes;
use faasm_wire::jobs::JobTraffic;
use faasm_wire::monitor::{SpanQuery, SpanRow, SpanSet, SpanSubject, TrafficMatrix};

use super::span::{CallSpan, RankSpan};

/// The limit for the rows in one node's response. The rest of the message is reserved for a full
/// traffic matrix.
const MAX_ROW_BYTES: usize = MAX_ARCHIVE_BYTES - (160 << 10);

/// Evaluates a query over one node's spans. A call that has just finished may occur in them twice.
pub fn evaluate<'a>(
    me: NodeId,
    query: &SpanQuery,
    spans: impl Iterator<Item = &'a CallSpan>,
) -> SpanSet {
    let mut found: Vec<_> = spans.filter(|span| is_match(query, span)).collect();
    found.sort_unstable_by_key(|span| (span.call, span.times.accepted_us, span.result.is_none()));
    found.dedup_by_key(|span| (span.call, span.times.accepted_us));
    found.sort_by_key(|span| order(query, span.depth, span.times));
    let mut bytes = 0;
    let rows = found.iter().take(query.limit as usize).map(|span| span.row(me));
    let rows = rows.take_while(|row| {
        bytes += row_bytes(row);
        bytes <= MAX_ROW_BYTES
    });
    SpanSet {
        rows: rows.collect(),
        total: found.len() as u64,
        traffic: sum(found.iter().filter_map(|span| span.rank()).map(matrix_of).collect()),
    }
}

pub fn merge(query: &SpanQuery, parts: Vec<SpanSet>) -> SpanSet {
    let mut all = SpanSet::default();
    let mut matrices = Vec::new();
    for part in parts {
        all.rows.extend(part.rows);
        all.total = all.total.saturating_add(part.total);
        matrices.extend(part.traffic);
    }
    all.rows.sort_by_key(|row| order(query, row.depth, row.times));
    all.rows.truncate(query.limit as usize);
    SpanSet { traffic: sum(matrices), ..all }
}

fn is_match(query: &SpanQuery, span: &CallSpan) -> bool {
    query.matches(span.call, span.root, span.job_ranks().is_some())
        && query.user.as_deref().is_none_or(|user| user == span.key.user.as_str())
        && span.times.accepted_us >= query.since_us
}

/// The sort key. Truncating a tree in this order drops leaves first, so every remaining call keeps
/// its parent.
fn order(query: &SpanQuery, depth: u32, times: CallTimes) -> (u32, u64) {
    match query.subject {
        SpanSubject::Tree(_) => (depth, times.accepted_us),
        SpanSubject::Jobs => (u32::from(times.ended_us > 0), u64::MAX - times.accepted_us),
    }
}

fn row_bytes(row: &SpanRow) -> usize {
    let error = row.result.as_ref().and_then(|result| result.as_ref().err());
    size_of::<rkyv::Archived<SpanRow>>()
        + row.function.len()
        + row.blocked_in.as_ref().map_or(0, String::len)
        + error.map_or(0, |error| error.detail.len())
}

fn matrix_of(rank: &RankSpan) -> TrafficMatrix {
    let from = u64::from(rank.rank - rank.rank % TrafficMatrix::group_size(rank.ranks));
    let cells = rank.sent.iter().map(|sent| JobTraffic {
        from,
        to: sent.to.into(),
        messages: sent.messages,
        bytes: sent.bytes,
    });
    TrafficMatrix { attempt: rank.attempt, ranks: rank.ranks, cells: cells.collect() }
}

/// Sums the matrices that belong to the job's latest attempt.
fn sum(parts: Vec<TrafficMatrix>) -> Option<TrafficMatrix> {
    let (attempt, ranks) = parts.iter().map(|part| (part.attempt, part.ranks)).max()?;
    let mut cells = BTreeMap::new();
    let latest = parts.into_iter().filter(|part| part.attempt == attempt);
    for cell in latest.flat_map(|part| part.cells) {
        let empty = JobTraffic { messages: 0, bytes: 0, ..cell };
        let sum = cells.entry((cell.from, cell.to)).or_insert(empty);
        sum.messages = sum.messages.saturating_add(cell.messages);
        sum.bytes = sum.bytes.saturating_add(cell.bytes);
    }
    Some(TrafficMatrix { attempt, ranks, cells: cells.into_values().collect() })
}
